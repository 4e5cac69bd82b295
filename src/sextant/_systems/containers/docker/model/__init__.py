"""Docker's rules for a container, without I/O: its settings, their validation, and the pod and OCI spec that follow.

Compose's translation imports ``pod``, ``health``, ``hosts``, ``ports`` and ``restarts``, on every platform.
"""
