"""The built-in Kubernetes kinds: catalogue, schemas, defaults, strategies, printers and bootstrap policy.

Upstream counterpart: k8s.io/api and pkg/apis in kubernetes/kubernetes.
"""
