"""The Kubernetes API server: handler chain, generic registry, watch cache, discovery, access control, CRDs.

Upstream counterpart: kube-apiserver. The store is reached only through store.engine.
"""
