"""The aggregation layer: API groups that other servers serve, registered as APIServices.

Upstream counterpart: k8s.io/kube-aggregator.
"""
