"""Expresses a Compose project, with its services in Docker's model, as source folders and Kubernetes objects."""
