"""The ``k8s_events`` receiver, which emits a log record for each Kubernetes event that occurs after it starts."""
