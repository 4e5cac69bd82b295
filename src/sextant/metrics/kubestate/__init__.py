"""The state of a cluster's objects as metrics.

Upstream counterpart: kube-state-metrics, whose names and labels these are.
"""
