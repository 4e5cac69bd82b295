"""Passing requests on to other servers: kubelets, pods and services."""
