"""Subresources with their own handlers: binding, eviction, scale, token, log, streams and proxy.

Each responds as kube-apiserver does, or returns a Status that says what is unsupported.
"""
