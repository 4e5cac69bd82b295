"""The Container Runtime Interface (CRI) v1, the only interface between the node agent and a runtime.

Upstream counterpart: k8s.io/cri-api.
"""
