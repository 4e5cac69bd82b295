"""The cluster's DNS zone, computed from Services and EndpointSlices. No I/O.

A zone is not changed once it answers; a change makes a new one. A Service's endpoints are read when it is first asked
for. Upstream counterpart: CoreDNS's kubernetes plug-in with ``pods insecure``, ``fallthrough in-addr.arpa ip6.arpa``
and ``ttl 30``.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from ipaddress import ip_address
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds.docker_annotations import DNS_ALIASES, NETWORK_LABEL, SHARED_NETWORK, listed_names
from sextant._shared.wire.urls import is_ip_address
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.services.model import SERVICE_NAME_LABEL, takes_traffic

SCHEMA_VERSION = "1.1.0"
TTL = 30
REVERSE_ZONES = ("in-addr.arpa", "ip6.arpa")
MAX_ALIASES = 10
_NAME_SERVER = ("kube-dns", "kube-system")


class _Target(NamedTuple):
    """One address and port behind a name. ``host`` is its own DNS name; ``port`` is None where there is no port."""

    host: str
    address: str
    port: int | None = None
    port_name: str = ""
    protocol: str = ""


class _Service:
    """A Service with its EndpointSlices. ``name`` is its DNS name."""

    def __init__(self, name: str, spec: JSONMapping, slices: Iterable[JSONMapping]) -> None:
        self.name = name
        self._spec = spec
        self._slices = list(slices)
        self.alias: str = spec.get("externalName", "").rstrip(".").lower() if spec.get("type") == "ExternalName" else ""

    @cached_property
    def cluster_ips(self) -> list[str]:
        return list(filter(is_ip_address, self._spec.get("clusterIPs") or [self._spec.get("clusterIP") or ""]))

    @cached_property
    def targets(self) -> list[_Target]:
        """What the Service's own name leads to: its cluster IPs, or its ready endpoints if it is headless."""
        if self._spec.get("clusterIP") == "None":
            return [target for targets in self.endpoints.values() for target in targets]
        return [_Target(self.name, address, *port) for port in _ports(self._spec) for address in self.cluster_ips]

    @cached_property
    def endpoints(self) -> dict[str, list[_Target]]:
        """The ready endpoints by host name. ``publishNotReadyAddresses`` works by making a pod's endpoint ready."""
        by_hostname: dict[str, list[_Target]] = {}
        for endpoint_slice in self._slices:
            ports = _ports(endpoint_slice)
            for hostname, address in _ready_addresses(endpoint_slice):
                targets = (_Target(f"{hostname}.{self.name}", address, *port) for port in ports)
                by_hostname.setdefault(hostname, []).extend(targets)
        return by_hostname


class Zone:
    """The cluster DNS zone: the records under ``domain``, and their reverse (PTR) records.

    ``namespaces`` are those that exist; without them, a pod's name resolves in any namespace. Their ``labels`` say
    which of Compose's shared networks they are on. A Service's own label is not enough, as any tenant can set that.
    """

    def __init__(
        self,
        domain: str,
        serial: int,
        namespaces: Iterable[str] | None = None,
        labels: Mapping[str, Mapping[str, str]] | None = None,
    ) -> None:
        self._networks = {
            namespace: {key: value for key, value in own.items() if key.startswith(NETWORK_LABEL)}
            for namespace, own in (labels or {}).items()
        }
        self._on_networks: dict[tuple[str, str], list[tuple[str, str]]] = {}
        """By host name and network, the names and namespaces of the Services."""
        self.domain = domain
        self._serial = serial
        self._soa = dns.soa_record(domain, serial, TTL)
        self._services: dict[tuple[str, str], _Service] = {}
        self._aliases: dict[tuple[str, str], _Service] = {}
        self._namespaces = set(namespaces or ())
        self._knows_namespaces = namespaces is not None

    def add_service(self, service: JSONMapping, slices: Iterable[JSONMapping]) -> None:
        """Add the names of a Service, of its ports and of its endpoints. ``slices`` are its EndpointSlices."""
        name, namespace = service["metadata"]["name"], service["metadata"]["namespace"]
        self._namespaces.add(namespace)
        self._services[name, namespace] = _Service(f"{name}.{namespace}.svc.{self.domain}", service["spec"], slices)
        for alias in listed_names(service, DNS_ALIASES):
            self._aliases.setdefault((alias.lower(), namespace), self._services[name, namespace])
        for network in self._networks.get(namespace, ()):
            if network in (service["metadata"].get("labels") or ()):
                for host in (name, *listed_names(service, DNS_ALIASES)):
                    self._on_networks.setdefault((host.lower(), network), []).append((name, namespace))

    def answer(self, query: dns.Query) -> dns.Answer | None:
        """Return the authoritative answer to a DNS query, or None if the name is for other servers to answer.

        An answer for addresses ends in a CNAME if that leads out of the zone.
        """
        name, kind = query.name, query.type
        if not dns.is_within(name, self.domain):
            return self._answer_reverse(name, kind)
        if kind in (dns.AXFR, dns.IXFR):
            return dns.Answer(dns.REFUSED, is_authoritative=False)
        records, additional = self._records(name, kind), self._additional(name, kind)
        if records:
            return dns.Answer(dns.NOERROR, records, additional=additional)
        return dns.Answer(dns.NXDOMAIN if records is None else dns.NOERROR, (), [self._soa])

    def _records(self, name: str, kind: int) -> list[dns.Record] | None:
        """Return the records of one type, or None if the name does not exist."""
        if kind == dns.SOA:
            return [self._soa] if name == self.domain else []
        if kind == dns.TXT and name == f"dns-version.{self.domain}":
            return [dns.text_record(name, SCHEMA_VERSION, TTL)]
        if kind == dns.NS and name == self.domain:
            servers = dict.fromkeys(target.host for target in self._name_servers())
            return [dns.name_record(name, dns.NS, server, TTL) for server in servers]
        if kind in (dns.A, dns.AAAA):
            return self._addresses(name, kind, ())
        found = self._find(name, has_name_server=kind not in (dns.TXT, dns.PTR))
        if isinstance(found, str):
            return [dns.name_record(name, dns.CNAME, found, TTL)] if kind == dns.CNAME else []
        if found is None or (kind == dns.TXT and not found):
            return None
        if kind != dns.SRV or name == f"ns.dns.{self.domain}":
            return []
        weight = max(1, 100 // max(1, len(found)))
        ports = dict.fromkeys((target.port, target.host) for target in found)
        return [dns.srv_record(name, port, host, weight=weight, ttl=TTL) for port, host in ports if port is not None]

    def _additional(self, name: str, kind: int) -> list[dns.Record]:
        """Return the addresses of the hosts that SRV and NS records name."""
        if kind not in (dns.SRV, dns.NS):
            return []
        found = self._name_servers() if kind == dns.NS else self._find(name)
        targets = [target for target in found if target.port is not None] if isinstance(found, list) else []
        hosts = dict.fromkeys((target.host, target.address) for target in targets)
        return [dns.address_record(host, address, TTL) for host, address in hosts]

    def _addresses(self, name: str, kind: int, aliases: Sequence[str]) -> list[dns.Record] | None:
        """Return a name's A or AAAA records. ``aliases`` are the ExternalName Services that have led to it."""
        found = self._find(name)
        if found is None:
            return None
        if isinstance(found, list):
            addresses = dict.fromkeys(one.address for one in found if (":" in one.address) == (kind == dns.AAAA))
            return [dns.address_record(name, address, TTL) for address in addresses]
        if dns.is_within(found, name) or name in aliases or len(aliases) > MAX_ALIASES:
            return []
        alias = dns.name_record(name, dns.CNAME, found, TTL)
        if not dns.is_within(found, self.domain):
            return [alias]
        rest = self._addresses(found, kind, (*aliases, name))
        return [alias, *rest] if rest else []

    def _find(self, name: str, *, has_name_server: bool = True) -> list[_Target] | str | None:
        """Return the targets of a name in the zone, or the name of which it is an alias; None if it does not exist."""
        match name.removesuffix(self.domain).split(".")[:-1]:
            case [] | ["svc" | "pod"]:
                return []
            case ["ns", "dns"] if has_name_server:
                return self._name_servers()
            case [namespace, "svc" | "pod"]:
                return [] if namespace in self._namespaces else None
            case [*prefix, pod, namespace, "pod"] if len(prefix) <= 2:
                exists = namespace in self._namespaces or not self._knows_namespaces
                address = pod.replace("-", "." if pod.count("-") == 3 and "--" not in pod else ":")
                is_address = "%" not in address and is_ip_address(address)
                return [_Target(f"{pod}.{namespace}.pod.{self.domain}", address, 0)] if exists and is_address else None
            case [*labels, namespace, "svc"]:
                return self._find_in_namespace(labels, namespace) or None
            case _:
                return None

    def _find_in_namespace(self, labels: list[str], namespace: str) -> list[_Target] | str:
        """Resolve the labels before a namespace's name. A Service's own names come before any alias."""
        service = self._services.get((labels[-1], namespace))
        if service and ((targets := _find_in_service(service, labels[:-1])) or len(labels) == 1):
            return targets
        host = ".".join(labels)
        if aliased := self._aliases.get((host, namespace)):
            return _find_in_service(aliased, [])
        return [
            target
            for network, membership in self._networks.get(namespace, {}).items()
            for name, home in self._on_networks.get((host, network), ())
            if SHARED_NETWORK in (membership, self._networks[home][network])
            for target in self._services[name, home].targets
        ]

    def _name_servers(self) -> list[_Target]:
        service = self._services.get(_NAME_SERVER)
        return service.targets if service else []

    def _answer_reverse(self, name: str, kind: int) -> dns.Answer | None:
        zone = next((zone for zone in REVERSE_ZONES if dns.is_within(name, zone)), None)
        if zone is None:
            return None
        if kind == dns.PTR and (hosts := self._hosts_by_address.get(dns.address_of_reverse(name))):
            return dns.Answer(dns.NOERROR, [dns.name_record(name, dns.PTR, host, TTL) for host in hosts])
        if kind != dns.SOA:
            return None
        soa = [dns.soa_record(zone, self._serial, TTL)]
        return dns.Answer(dns.NOERROR, soa) if name == zone else dns.Answer(dns.NOERROR, (), soa)

    @cached_property
    def _hosts_by_address(self) -> dict[str, dict[str, None]]:
        """The names of each address: that of the Service whose cluster IP it is, else those of its endpoints."""
        hosts: dict[str, dict[str, None]] = {}
        for service in self._services.values():
            for targets in service.endpoints.values():
                for target in targets:
                    hosts.setdefault(target.address, {})[target.host] = None
        return hosts | {ip: {service.name: None} for service in self._services.values() for ip in service.cluster_ips}


def _find_in_service(service: _Service, prefix: list[str]) -> list[_Target] | str:
    """Resolve the labels before a Service's name: none, an endpoint's host name, or a port and its protocol."""
    if service.alias:
        is_name = dns.is_valid_name(service.alias) and not is_ip_address(service.alias)  # the API admits longer labels
        return service.alias if is_name and not prefix else ""
    if not prefix:
        return service.targets
    if len(prefix) == 1:
        return service.endpoints.get(prefix[0], [])
    if len(prefix) > 2:
        return []
    name, protocol = (label.removeprefix("_") for label in prefix)
    return [one for one in service.targets if name in ("", one.port_name) and protocol in ("", one.protocol)]


def _ports(owner: JSONMapping) -> list[tuple[int | None, str, str]]:
    """Return the number, name and protocol of each port of a Service's spec or an EndpointSlice; at least one."""
    ports = owner.get("ports") or [{}]
    return [(port.get("port"), port.get("name") or "", (port.get("protocol") or "").lower()) for port in ports]


def _ready_addresses(endpoint_slice: JSONMapping) -> Iterator[tuple[str, str]]:
    """Yield the host name and address of each ready endpoint. The addresses of a slice of type FQDN are left out."""
    for endpoint in filter(takes_traffic, endpoint_slice.get("endpoints") or ()):
        for address in filter(is_ip_address, endpoint.get("addresses") or ()):
            dashed = address.replace(".", "-").replace(":", "-")
            hostname = endpoint.get("hostname") or (f"{dashed}0" if dashed.endswith("-") else dashed)
            yield hostname, str(ip_address(address)) if ":" in address else address


def build_zone(
    domain: str,
    serial: int,
    services: Iterable[JSONMapping],
    slices: Iterable[JSONMapping],
    namespaces: Iterable[str] | None = None,
    labels: Mapping[str, Mapping[str, str]] | None = None,
) -> Zone:
    """Build the DNS zone of the cluster ``domain`` from all Services and EndpointSlices, and the namespaces' names.

    ``serial`` is its SOA serial. ``labels`` has each namespace's labels.
    """
    by_service: dict[tuple[str, str], list[JSONMapping]] = {}
    for endpoint_slice in slices:
        meta = endpoint_slice["metadata"]
        service = (meta.get("labels") or {}).get(SERVICE_NAME_LABEL, "")
        by_service.setdefault((meta["namespace"], service), []).append(endpoint_slice)
    zone = Zone(domain, serial, namespaces, labels)
    for service in services:
        meta = service["metadata"]
        zone.add_service(service, by_service.get((meta["namespace"], meta["name"]), ()))
    return zone
