"""The address of an API server, from which clients are made."""

from sextant._shared.kube.client.endpoint import ApiEndpoint, RemoteEndpoint, client_for, connect

__all__ = ["ApiEndpoint", "RemoteEndpoint", "client_for", "connect"]
