"""The kubelet client: finds a node's kubelet endpoint and connects with the API server's client certificate."""

from dataclasses import dataclass
from urllib.parse import urlsplit

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.status import not_found, service_unavailable
from sextant._shared.wire.http.messages import Transport
from sextant._shared.wire.tls import ClientTLS
from sextant._shared.wire.urls import is_ip_address
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.apiserver.objects.lookup import ObjectLookup

# In which order a node's addresses are tried.
_ADDRESS_TYPES = ("InternalIP", "ExternalIP", "Hostname")
_ADDRESS_ANNOTATION = "sextant.dev/kubelet-address"
_DEFAULT_PORT = 10250
_CLIENTS_KEPT = 512


@dataclass(frozen=True, slots=True)
class Kubelet:
    """A client for one kubelet endpoint."""

    url: str
    transport: Transport


class KubeletClients:
    """Clients for the cluster's kubelets, with pooled connections."""

    def __init__(
        self, objects: ObjectLookup, tls: ClientTLS | None, clock: Clock, dialer: Dialer | None = None
    ) -> None:
        self._objects = objects
        self._dialer = dialer or Dialer()
        self._tls = tls
        self._clock = clock
        # A URL alone is no key: a proxied backend may have a kubelet's address, and must not get our certificate.
        self._clients: dict[tuple[str, ClientTLS | None], Transport] = {}

    async def of(self, node_name: str) -> Kubelet:
        """Return a client for a node's kubelet.

        Raises:
            StatusError: 404, the node does not exist; 503, it reports no kubelet address.

        """
        node = await self._objects.find("", "nodes", "", node_name)
        if node is None:
            raise not_found(GroupResource("", "nodes"), node_name)
        url = endpoint(node)
        if transport := self._dialer.kubelets.get(node_name):
            return Kubelet(url, transport)
        if not url:
            raise service_unavailable(f'no preferred addresses found; known addresses of node "{node_name}": none')
        try:
            return await self._at(url, self._tls)
        except ValueError as error:  # a Node's address may be any text
            raise service_unavailable(f'node "{node_name}" has no usable address: {error}') from error

    async def backend(self, url: str) -> Kubelet:
        """Return a client for a proxied pod or service endpoint.

        As upstream, its certificate is not verified, because there is no expected identity.
        """
        return await self._at(url, ClientTLS(insecure=True) if url.startswith("https:") else None)

    async def _at(self, url: str, tls: ClientTLS | None) -> Kubelet:
        if refusal := self._dialer.refusal(urlsplit(url).hostname or ""):
            raise service_unavailable(refusal)
        key = (url, tls)
        client = self._clients.pop(key, None) or self._dialer.connect(url, tls, self._clock)
        self._clients[key] = client
        if len(self._clients) > _CLIENTS_KEPT:
            oldest = next(iter(self._clients))
            await self._clients.pop(oldest).close()
        return Kubelet(url, client)

    async def close(self) -> None:
        clients, self._clients = list(self._clients.values()), {}
        for client in clients:
            await client.close()


def endpoint(node: JSONObject) -> str:
    """Return the HTTPS URL of a node's kubelet, or "" if the Node reports no address."""
    status = node.get("status") or {}
    addresses = {item.get("type"): item.get("address") for item in reversed(status.get("addresses") or [])}
    # A node beside this server says where its kubelet is for it: its own address is for pods.
    own = meta.annotations(node).get(_ADDRESS_ANNOTATION) or ""
    host = own if is_ip_address(own) else next((addresses[kind] for kind in _ADDRESS_TYPES if addresses.get(kind)), "")
    port = ((status.get("daemonEndpoints") or {}).get("kubeletEndpoint") or {}).get("Port") or _DEFAULT_PORT
    if not host:
        return ""
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
