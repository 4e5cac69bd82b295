"""An xDS server for resources that a program generates."""

from sextant._systems.mesh.xds import Caller, Discovery, Node, Refusal, Resource, resource_from, resource_of

__all__ = ["Caller", "Discovery", "Node", "Refusal", "Resource", "resource_from", "resource_of"]
