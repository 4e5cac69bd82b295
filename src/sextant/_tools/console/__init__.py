"""The web console.

It reaches Kubernetes only through ``client``, and metrics, traces and the mesh only through their HTTP APIs.
"""
