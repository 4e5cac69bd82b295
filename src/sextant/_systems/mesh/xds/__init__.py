"""An xDS server library for Envoy and proxyless gRPC, with which any program can be a control plane.

``Discovery`` holds the snapshots and keeps clients up to date, over both delta and state-of-the-world streams. Upstream
counterparts: go-control-plane, and Istio's discovery server.
"""

from sextant._systems.mesh.xds.discovery_server import Caller, Discovery, Refusal
from sextant._systems.mesh.xds.documents import resource_from
from sextant._systems.mesh.xds.messages import Node
from sextant._systems.mesh.xds.resources import Resource, resource_of

__all__ = ["Caller", "Discovery", "Node", "Refusal", "Resource", "resource_from", "resource_of"]
