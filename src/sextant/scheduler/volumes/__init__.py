"""Persistent volumes: what the claims of a pod need of its node, and binding them before the pod."""
