"""The DaemonSet controller: runs one pod on every eligible node.

Upstream counterpart: ``pkg/controller/daemon``.
"""
