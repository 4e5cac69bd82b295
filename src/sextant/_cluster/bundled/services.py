"""Services in kube-system that lead pods to a system on a control plane, which runs outside any pod."""

from dataclasses import dataclass

from sextant._cluster.addons.inference.pods import SERVICE_NAME
from sextant._cluster.addons.instrumentation.admission import COLLECTOR_NAMESPACE, COLLECTOR_SERVICE
from sextant._cluster.bundled.objects import ensure_bundled, is_bundled
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ENDPOINTSLICES, SERVICES
from sextant._shared.kube.client.rest import RestClient

_NAMESPACE = COLLECTOR_NAMESPACE


@dataclass(frozen=True, slots=True)
class SystemService:
    """A Service without a selector, with one endpoint. A user's own Service of the same name is left alone."""

    name: str
    ports: tuple[JSONObject, ...]

    @property
    def lease(self) -> str:
        """The Lease whose holder is the endpoint, when there are several control planes."""
        return f"sextant-{self.name}"

    async def point_at(self, client: RestClient, address: str) -> None:
        """Create the Service if it is missing, and make ``address`` its endpoint."""
        metadata = {"name": self.name, "namespace": _NAMESPACE}
        service = await ensure_bundled(client, SERVICES, {"metadata": metadata, "spec": {"ports": self.ports}})
        if not is_bundled(service):
            return
        owner = {"apiVersion": "v1", "kind": "Service", "name": self.name, "uid": service["metadata"]["uid"]}
        endpoints = {
            "apiVersion": ENDPOINTSLICES.api_version,
            "kind": ENDPOINTSLICES.kind,
            "metadata": {**metadata, "labels": {"kubernetes.io/service-name": self.name}, "ownerReferences": [owner]},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [address], "conditions": {"ready": True}}],
            "ports": self.ports,
        }
        await client.apply(ENDPOINTSLICES, endpoints, field_manager="sextant", force=True)

    async def delete(self, client: RestClient) -> None:
        found = await find(client, SERVICES, self.name, _NAMESPACE)
        if found is not None and is_bundled(found):
            await client.delete(SERVICES, self.name, _NAMESPACE)

    async def withdraw(self, client: RestClient, address: str) -> None:
        """Delete the Service if it leads to ``address``, and not to another control plane."""
        found = await find(client, ENDPOINTSLICES, self.name, _NAMESPACE) or {}
        if any(address in endpoint["addresses"] for endpoint in found.get("endpoints") or ()):
            await self.delete(client)


COLLECTOR = SystemService(
    COLLECTOR_SERVICE,
    (
        {"name": "grpc-otlp", "port": 4317, "protocol": "TCP", "appProtocol": "grpc"},
        {"name": "http-otlp", "port": 4318, "protocol": "TCP", "appProtocol": "http"},
    ),
)
INFERENCE = SystemService(
    SERVICE_NAME,
    (
        {"name": "http", "port": 8008, "protocol": "TCP", "appProtocol": "http"},
        {"name": "grpc", "port": 8033, "protocol": "TCP", "appProtocol": "grpc"},
    ),
)
ISTIOD = SystemService("istiod", ({"name": "tls-xds", "port": 15012, "protocol": "TCP"},))
"""The mesh's xDS server and CA. It exists only with several control planes; else sidecars use the node's address."""
