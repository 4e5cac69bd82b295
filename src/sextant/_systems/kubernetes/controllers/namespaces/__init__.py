"""Namespace deletion: removes all objects of every kind from a terminating namespace.

Upstream counterpart: ``pkg/controller/namespace/deletion``.
"""
