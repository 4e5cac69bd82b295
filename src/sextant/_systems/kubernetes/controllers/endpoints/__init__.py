"""The controllers that maintain the EndpointSlices and legacy Endpoints of Services.

Upstream counterpart: ``staging/src/k8s.io/endpointslice`` and ``pkg/controller/endpoint``.
"""
