"""Kubewarden admission policies: WebAssembly modules that the API server calls as webhooks.

They run in a process of their own, so that no module is compiled or run inside the API server. Upstream counterparts:
kubewarden-controller and policy-server.
"""
