"""The ``k8s_cluster`` receiver, which reports the state of Kubernetes objects as metrics."""
