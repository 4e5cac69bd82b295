"""Proxying of requests to kubelets, pods and services."""
