"""The ``kube-apiserver`` command line."""
