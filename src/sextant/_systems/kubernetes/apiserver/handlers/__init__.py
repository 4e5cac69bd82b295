"""HTTP handlers for the resource verbs: get, list, watch, create, update, patch and delete.

Upstream counterpart: k8s.io/apiserver/pkg/endpoints/handlers.
"""
