"""The Container Runtime Interface, version 1: the one thing that the node agent and a runtime share.

Upstream counterpart: k8s.io/cri-api.
"""
