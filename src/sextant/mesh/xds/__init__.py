"""Serve configuration to Envoy and to gRPC's own xDS clients: any program can be their control plane.

``Discovery`` holds what is served; whoever connects is kept current, over delta and state-of-the-world streams alike.
Upstream counterpart: go-control-plane, and the discovery server of Istio.
"""

from sextant.mesh.xds.discovery import Caller, Discovery, Refusal
from sextant.mesh.xds.documents import resource_from
from sextant.mesh.xds.messages import Node
from sextant.mesh.xds.resources import Resource, resource_of

__all__ = ["Caller", "Discovery", "Node", "Refusal", "Resource", "resource_from", "resource_of"]
