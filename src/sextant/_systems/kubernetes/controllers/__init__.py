"""The built-in controllers, each of which reconciles the objects of one kind.

They are level-triggered, process a key in one worker at a time, and are safe to kill after any write. They reach the
API server only through ``client``. Each consists of pure decision functions and a thin layer that reads caches
and writes. Upstream counterpart: kube-controller-manager.
"""
