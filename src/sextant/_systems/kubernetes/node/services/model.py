"""Services joined with their ready endpoints: the input of both the proxy rules and DNS. No I/O."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from ipaddress import AddressValueError, IPv4Address

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds.docker_annotations import ALL_PORTS, annotation
from sextant._shared.kube.kinds.loadbalancers import source_ranges, virtual_ips

ZONE_LABEL = "topology.kubernetes.io/zone"
SERVICE_NAME_LABEL = "kubernetes.io/service-name"
PROXY_NAME_LABEL = "service.kubernetes.io/service-proxy-name"
"""The label of a Service that another proxy implements."""


@dataclass(frozen=True, slots=True, order=True)
class Endpoint:
    """One backend address of a Service port."""

    address: str
    port: int
    node: str = ""
    hostname: str = ""
    is_ready: bool = field(default=True, compare=False)


@dataclass(frozen=True, slots=True)
class ServicePort:
    """One Service port, with the endpoints that can currently receive traffic.

    ``affinity_seconds`` 0 means no session affinity. ``local_only`` is ``externalTrafficPolicy: Local``. ``endpoints``
    are those of the cluster IP. ``external_only`` are the others that node ports and external addresses lead to, such
    as other nodes' under ``internalTrafficPolicy: Local``.
    """

    namespace: str
    service: str
    name: str
    addresses: tuple[str, ...]
    protocol: str
    port: int
    endpoints: tuple[Endpoint, ...]
    node_port: int = 0
    affinity_seconds: int = 0
    local_only: bool = False
    external_only: tuple[Endpoint, ...] = ()
    external_ips: tuple[str, ...] = ()
    """The ``addresses`` that are external IPs. They follow the external traffic policy."""
    load_balancer_vips: tuple[str, ...] = ()
    """The ``addresses`` that are a load balancer's. They follow that policy, and admit only ``source_ranges``."""
    source_ranges: tuple[str, ...] | None = None
    """None admits all clients."""
    cluster_endpoints: tuple[Endpoint, ...] | None = None
    """The endpoints of the traffic policy ``Cluster``, where these are not all of ``reachable_endpoints``."""
    takes_other_ports: bool = False
    """Whether the cluster IP's unlisted ports lead to the same port of ``endpoints``. Set on a Service's first."""

    @property
    def reachable_endpoints(self) -> tuple[Endpoint, ...]:
        return (*self.endpoints, *self.external_only)

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.service}:{self.name}/{self.protocol}"


def service_ports(
    services: Iterable[JSONMapping], slices: Iterable[JSONMapping], node_name: str, zone: str = ""
) -> list[ServicePort]:
    """Return a ServicePort, with its endpoints, for each port of each Service that has an IP, in a stable order.

    ``node_name`` and ``zone`` say where the rules are for, which topology hints and traffic policies depend on.
    """
    by_service: dict[tuple[str, str], list[JSONMapping]] = {}
    for endpoint_slice in slices:
        meta = endpoint_slice["metadata"]
        service = (meta.get("labels") or {}).get(SERVICE_NAME_LABEL, "")
        by_service.setdefault((meta.get("namespace", ""), service), []).append(endpoint_slice)
    services = list(services)
    owners = cluster_ip_owners(services)
    ports: list[ServicePort] = []
    for service in services:
        meta = service["metadata"]
        if PROXY_NAME_LABEL in (meta.get("labels") or {}):
            continue
        key, own_slices = _key(service), by_service.get((meta["namespace"], meta["name"]), ())
        addresses = tuple(address for address in addresses_of(service) if owners.get(address, key) == key)
        ports.extend(_ports_of(service, addresses, own_slices, node_name, zone))
    return sorted(ports, key=lambda port: port.key)


def cluster_ip_owners(services: Iterable[JSONMapping]) -> dict[str, str]:
    """Return ``NAMESPACE/NAME`` by cluster IP. No other Service gets traffic to that address, on any port."""
    return {
        address: _key(service)
        for service in services
        for address in service["spec"].get("clusterIPs") or [service["spec"].get("clusterIP")]
        if address and address != "None"
    }


def _key(service: JSONMapping) -> str:
    return f"{service['metadata']['namespace']}/{service['metadata']['name']}"


def addresses_of(service: JSONMapping) -> tuple[str, ...]:
    """Return a Service's IPv4 addresses: cluster, external and load-balancer IPs."""
    spec = service["spec"]
    cluster = spec.get("clusterIPs") or [spec.get("clusterIP")]
    candidates = [*cluster, *(spec.get("externalIPs") or ()), *virtual_ips(service)]
    return tuple(dict.fromkeys(ip for ip in candidates if ip and is_ipv4(ip)))


def is_ipv4(text: str) -> bool:
    """Whether the text is exactly an IPv4 address, and so is safe to interpolate into a rule."""
    try:
        IPv4Address(text)
    except AddressValueError:
        return False
    return True


def endpoints_of(
    slices: Iterable[JSONMapping], port_name: str, protocol: str, wanted: Callable[[JSONMapping], bool] | None = None
) -> Iterator[Endpoint]:
    """Yield the endpoints that the EndpointSlices list for a Service port.

    ``wanted`` is a predicate that selects endpoints; by default, the ready ones. The port number may differ between
    EndpointSlices.
    """
    is_wanted = wanted or takes_traffic
    for endpoint_slice in slices:
        for port in endpoint_slice.get("ports") or ():
            if (port.get("name") or "") != port_name or (port.get("protocol") or "TCP") != protocol:
                continue
            for endpoint in endpoint_slice.get("endpoints") or ():
                if is_wanted(endpoint) and port.get("port"):
                    for address in filter(is_ipv4, endpoint.get("addresses") or ()):
                        node, hostname = endpoint.get("nodeName") or "", endpoint.get("hostname") or ""
                        yield Endpoint(address, port["port"], node, hostname, takes_traffic(endpoint))


def takes_traffic(endpoint: JSONMapping) -> bool:
    """Whether an endpoint is ready. A missing condition counts as ready."""
    return (endpoint.get("conditions") or {}).get("ready") is not False


def serves_to_the_end(endpoint: JSONMapping) -> bool:
    """Whether an endpoint is terminating but still serving: the fallback when none is ready."""
    conditions = endpoint.get("conditions") or {}
    return bool(conditions.get("serving") is not False and conditions.get("terminating"))


def _categorized_endpoints(
    slices: Iterable[JSONMapping], port_name: str, protocol: str, node_name: str, zone: str
) -> tuple[list[Endpoint], list[Endpoint]]:
    """Return the endpoints of the traffic policies ``Cluster`` and ``Local``.

    Each falls back to its own terminating endpoints, so a node drains its pod whatever other nodes have.
    """
    ready = sorted(set(endpoints_of(slices, port_name, protocol)))
    draining = sorted(set(endpoints_of(slices, port_name, protocol, serves_to_the_end)))
    cluster = _hinted_endpoints(slices, port_name, protocol, node_name, zone) or ready or draining
    local = [endpoint for endpoint in ready if endpoint.node == node_name]
    return cluster, local or [endpoint for endpoint in draining if endpoint.node == node_name]


def _hinted_endpoints(
    slices: Iterable[JSONMapping], port_name: str, protocol: str, node_name: str, zone: str
) -> list[Endpoint]:
    """Return the ready endpoints whose topology hints name this node, or else this zone. Empty if hints do not apply.

    As in kube-proxy, a kind of hint counts only if every ready endpoint has it.
    """
    if not any("hints" in endpoint for endpoint_slice in slices for endpoint in endpoint_slice.get("endpoints") or ()):
        return []
    for kind, here in (("forNodes", node_name), ("forZones", zone)):
        if any(endpoints_of(slices, port_name, protocol, partial(_lacks_hint, kind))):
            continue
        if hinted := set(endpoints_of(slices, port_name, protocol, partial(_is_hinted_for, kind, here))):
            return sorted(hinted)
    return []


def _lacks_hint(kind: str, endpoint: JSONMapping) -> bool:
    return takes_traffic(endpoint) and not (endpoint.get("hints") or {}).get(kind)


def _is_hinted_for(kind: str, name: str, endpoint: JSONMapping) -> bool:
    return takes_traffic(endpoint) and {"name": name} in endpoint["hints"][kind]


def _ports_of(
    service: JSONMapping, addresses: tuple[str, ...], slices: Iterable[JSONMapping], node_name: str, zone: str
) -> Iterator[ServicePort]:
    spec, meta = service["spec"], service["metadata"]
    if spec.get("type") == "ExternalName" or not addresses:
        return
    affinity = 0
    if spec.get("sessionAffinity") == "ClientIP":
        affinity = ((spec.get("sessionAffinityConfig") or {}).get("clientIP") or {}).get("timeoutSeconds") or 10800
    others = [address for address in addresses if address not in (spec.get("clusterIPs") or [spec.get("clusterIP")])]
    vips = tuple(address for address in others if address in virtual_ips(service))
    is_exposed = bool(others) or spec.get("type") == "LoadBalancer"
    local_only = spec.get("externalTrafficPolicy") == "Local"
    for port in spec.get("ports") or ():
        protocol = port.get("protocol") or "TCP"
        cluster, local = _categorized_endpoints(slices, port.get("name") or "", protocol, node_name, zone)
        internal = local if spec.get("internalTrafficPolicy") == "Local" else cluster
        external = {*cluster, *(local if local_only else ())} if is_exposed or port.get("nodePort") else set()
        yield ServicePort(
            namespace=meta["namespace"],
            service=meta["name"],
            name=port.get("name") or "",
            addresses=addresses,
            protocol=protocol,
            port=port["port"],
            endpoints=tuple(internal),
            node_port=port.get("nodePort") or 0,
            affinity_seconds=affinity,
            local_only=local_only,
            external_only=tuple(sorted(external.difference(internal))),
            external_ips=tuple(address for address in others if address not in vips),
            load_balancer_vips=vips,
            source_ranges=source_ranges(service),
            cluster_endpoints=tuple(cluster) if external and external.union(internal) != set(cluster) else None,
            takes_other_ports=port is spec["ports"][0] and annotation(service, ALL_PORTS) == "true",
        )
