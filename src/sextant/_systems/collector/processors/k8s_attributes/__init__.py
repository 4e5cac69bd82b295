"""The ``k8s_attributes`` processor, which adds the sending pod's Kubernetes metadata to resources."""
