"""The StatefulSet controller: pods with stable names, their own claims and ordered rollout.

Upstream counterpart: ``pkg/controller/statefulset``.
"""
