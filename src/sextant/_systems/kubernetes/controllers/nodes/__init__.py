"""Node lifecycle: the conditions and taints of unresponsive nodes, and the eviction of their pods.

Upstream counterpart: ``pkg/controller/nodelifecycle`` and ``pkg/controller/tainteviction``.
"""
