"""The ``k8s_objects`` receiver, which emits Kubernetes objects as log records."""
