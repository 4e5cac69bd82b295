"""The garbage collector: background, foreground and orphan deletion by owner references.

Upstream counterpart: ``pkg/controller/garbagecollector``.
"""
