"""Runtimes that speak containerd's shim protocol (``containerd-shim-NAME-VERSION``, the task API over ttrpc)."""
