"""Stateful sets: pods with names, claims and an order.

Upstream counterpart: ``pkg/controller/statefulset``.
"""
