"""The web console.

It reaches Kubernetes only through ``sextant.client``, and metrics, traces and the mesh only through their HTTP APIs.
"""
