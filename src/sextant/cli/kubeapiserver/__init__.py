"""The API server in kube-apiserver's place."""
