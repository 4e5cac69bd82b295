"""The Deployment controller: rolls out new pod templates through ReplicaSets.

Upstream counterpart: ``pkg/controller/deployment``.
"""
