"""Exports the state of Kubernetes objects as Prometheus metrics.

Upstream counterpart: kube-state-metrics, whose metric names and labels are used.
"""
