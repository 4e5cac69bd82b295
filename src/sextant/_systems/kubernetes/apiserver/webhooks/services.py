"""Resolution of Services to endpoints, for webhooks and APIServices."""

import random
from urllib.parse import urlsplit

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.dialer import Dialer, EndpointSource, ServiceEndpoint
from sextant._systems.kubernetes.apiserver.subresources.streams import is_proxyable


class UnreachableServiceError(SextantError):
    """A Service does not exist or has no ready endpoints. ``reason`` is used in the APIService's condition."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class ServiceResolver:
    """Resolves a Service on every call, so that new endpoints are used as soon as they are ready."""

    def __init__(self, objects: ObjectLister, rng: random.Random, dialer: Dialer | None = None) -> None:
        self._objects = objects
        self.dialer = dialer or Dialer()
        self._rng = rng

    async def address(self, namespace: str, name: str, port: int) -> tuple[str, int]:
        """Return one ready endpoint of a service's port.

        Raises:
            UnreachableServiceError: there is none.

        """
        endpoint = self._rng.choice(await self._endpoints(namespace, name, port))
        if refusal := self.dialer.refusal(endpoint.host):
            raise UnreachableServiceError(f'service "{name}": {refusal}', "MissingEndpoints")
        return endpoint.host, endpoint.port

    def endpoint_source(self, reference: JSONObject, url: str) -> EndpointSource:
        """Return the source of the endpoints of a service reference: the one at ``url``, then the others at random."""
        preferred = urlsplit(url).hostname

        async def endpoints() -> list[ServiceEndpoint]:
            ready = await self._endpoints(reference["namespace"], reference["name"], reference.get("port") or 443)
            self._rng.shuffle(ready)
            return sorted(ready, key=lambda endpoint: endpoint.host != preferred)

        return endpoints

    async def _endpoints(self, namespace: str, name: str, port: int) -> list[ServiceEndpoint]:
        service = await self._objects.find("", "services", namespace, name)
        if service is None:
            raise UnreachableServiceError(f'service "{name}" not found', "ServiceNotFound")
        spec = service.get("spec") or {}
        if spec.get("type") == "ExternalName":
            return [ServiceEndpoint(str(spec.get("externalName", "")), port, namespace)]
        found = next(
            (service_port for service_port in spec.get("ports") or [] if service_port.get("port") == port), None
        )
        if found is None:
            raise UnreachableServiceError(f'no service port {port} found for service "{name}"', "ServicePortError")
        endpoints = await self._objects.find("", "endpoints", namespace, name)
        port_name = str(found.get("name") or "")
        ready = _ready(endpoints or {}, namespace, port_name) or await self._in_slices(namespace, name, port_name)
        if not ready:
            raise UnreachableServiceError(f'no endpoints available for service "{name}"', "MissingEndpoints")
        return ready

    async def _in_slices(self, namespace: str, name: str, port_name: str) -> list[ServiceEndpoint]:
        """Return a port's ready endpoints from EndpointSlices, which may be all that a selector-less Service has."""
        return [
            ServiceEndpoint(endpoint["addresses"][0], port["port"], namespace, _pod_name(endpoint))
            for endpoint_slice in await self._objects.list("discovery.k8s.io", "endpointslices", namespace)
            if meta.labels(endpoint_slice).get("kubernetes.io/service-name") == name
            for port in endpoint_slice.get("ports") or []
            if (port.get("name") or "") == port_name and port.get("port")
            for endpoint in endpoint_slice.get("endpoints") or []
            if (endpoint.get("conditions") or {}).get("ready", True) and is_proxyable(endpoint["addresses"][0])
        ]


def _ready(endpoints: JSONObject, namespace: str, port_name: str) -> list[ServiceEndpoint]:
    return [
        ServiceEndpoint(str(address["ip"]), int(port["port"]), namespace, _pod_name(address))
        for subset in endpoints.get("subsets") or []
        for port in subset.get("ports") or []
        if str(port.get("name") or "") == port_name
        for address in subset.get("addresses") or []
        if is_proxyable(str(address["ip"]))
    ]


def _pod_name(endpoint: JSONObject) -> str:
    target = endpoint.get("targetRef") or {}
    return str(target.get("name", "")) if target.get("kind") == "Pod" else ""
