"""Translates the model of a Compose project into source folders and Kubernetes objects."""
