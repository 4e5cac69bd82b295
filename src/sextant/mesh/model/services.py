"""Services, whether a Kubernetes Service or a ServiceEntry declares them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.model.config import Config, is_exported
from sextant.mesh.model.graph import derived
from sextant.mesh.model.world import World

EXPORT_TO: Final = "networking.istio.io/exportTo"
_DISTRIBUTION: Final = "networking.istio.io/traffic-distribution"
SERVER_FIRST_PORTS: Final = frozenset({25, 53, 3306, 27017})
"""Well-known ports on which waiting for the client's first bytes would hang."""


class Protocol(StrEnum):
    """A port's protocol, as far as routing is concerned. ``AUTO`` means protocol sniffing."""

    HTTP = "HTTP"
    HTTP2 = "HTTP2"
    TLS = "TLS"
    TCP = "TCP"
    UDP = "UDP"
    AUTO = "AUTO"

    @property
    def may_be_http(self) -> bool:
        return self in (Protocol.HTTP, Protocol.HTTP2, Protocol.AUTO)

    @property
    def may_be_tcp(self) -> bool:
        return self in (Protocol.TLS, Protocol.TCP, Protocol.AUTO)


PROTOCOLS: Final = {
    **dict.fromkeys(("http", "http_proxy", "kubernetes.io/ws"), Protocol.HTTP),
    **dict.fromkeys(("http2", "grpc", "grpc-web", "kubernetes.io/h2c"), Protocol.HTTP2),
    **dict.fromkeys(("https", "tls", "kubernetes.io/wss"), Protocol.TLS),
    **dict.fromkeys(("tcp", "mongo", "mysql", "redis"), Protocol.TCP),
    "udp": Protocol.UDP,
}


class Port(NamedTuple):
    """A service's port. ``target`` is the port of the endpoints, by number or by name."""

    number: int
    name: str
    protocol: Protocol
    target: int | str
    is_grpc_web: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Service:
    """A service in the registry. There is one instance per version of ``source``."""

    hostname: str
    source: Config
    ports: Sequence[Port]
    addresses: Sequence[str]
    export_to: Sequence[str]
    resolution: str = "STATIC"
    selector: Mapping[str, str] = field(default_factory=dict)
    is_external: bool = False
    prefers_zone: bool = False

    @property
    def namespace(self) -> str:
        return self.source.namespace

    @property
    def is_headless(self) -> bool:
        return self.source.spec.get("clusterIP") == "None"

    def is_visible(self, namespace: str) -> bool:
        return is_exported(self.export_to, self.namespace, namespace)

    def selects(self, labels: Mapping[str, str]) -> bool:
        return bool(self.selector) and self.selector.items() <= labels.items()

    def port(self, number: int) -> Port | None:
        return next((port for port in self.ports if port.number == number), None)


def cluster_name(hostname: str, port: int, subset: str = "") -> str:
    """Return Istio's name of a cluster: ``outbound|80|v1|reviews.default.svc.cluster.local``."""
    return f"outbound|{port}|{subset}|{hostname}"


def istio_port(port: JSONMapping) -> Port:
    """Read a port as Istio's kinds write it."""
    declared, number = port.get("protocol", "").lower(), port["number"]
    protocol = PROTOCOLS.get(declared, Protocol.AUTO)
    return Port(number, port.get("name", ""), protocol, port.get("targetPort") or number, declared == "grpc-web")


def _kubernetes_port(port: JSONMapping) -> Port:
    name, number = port.get("name", ""), port["port"]
    declared = "udp" if port.get("protocol", "TCP") != "TCP" else (port.get("appProtocol") or name).lower()
    protocol = PROTOCOLS.get(
        declared.partition("-")[0], Protocol.TCP if number in SERVER_FIRST_PORTS else Protocol.AUTO
    )
    return Port(number, name, protocol, port.get("targetPort") or number, declared.startswith("grpc-web"))


@derived
def declared_by(world: World, config: Config) -> Sequence[Service]:
    """Return the services of a Service or a ServiceEntry."""
    spec, default_export = config.spec, world.settings.default_service_export_to or ("*",)
    distribution = str(spec.get("trafficDistribution") or config.annotations.get(_DISTRIBUTION)).lower()
    prefers_zone = distribution in ("preferclose", "prefersamezone", "prefersamenode")
    if config.kind == "ServiceEntry":
        ports = [istio_port(port) for port in spec.get("ports", ())]
        export_to, resolution = spec.get("exportTo") or default_export, spec.get("resolution", "NONE")
        is_external = spec.get("location") != "MESH_INTERNAL"
        return [
            Service(
                host.lower(),
                config,
                ports,
                spec.get("addresses", ()),
                export_to,
                resolution,
                config.selector,
                is_external,
                prefers_zone,
            )
            for host in spec["hosts"]
        ]
    is_alias = spec.get("type") == "ExternalName"
    service = Service(
        hostname=world.hostname(config.name, config.namespace),
        source=config,
        # of two ports with one number, the one that is not UDP gets the cluster
        ports=sorted(map(_kubernetes_port, spec.get("ports") or ()), key=lambda port: port.protocol is Protocol.UDP),
        addresses=[
            cluster_ip
            for cluster_ip in spec.get("clusterIPs") or [spec.get("clusterIP")]
            if cluster_ip and cluster_ip != "None"
        ],
        export_to=config.annotations.get(EXPORT_TO, "").replace(",", " ").split() or default_export,
        resolution="DNS" if is_alias else "STATIC",
        selector=spec.get("selector") or {},
        is_external=is_alias,
        prefers_zone=prefers_zone,
    )
    return [service]


@derived
def services_in(world: World, index: str) -> Sequence[Service]:
    """Return the services under an index of ``World.all``, those of Kubernetes first."""
    configs = (*world.all("Service", index), *world.all("ServiceEntry", index))
    return [service for config in configs for service in declared_by(world, config)]


@derived
def services_named(world: World, hostname: str, namespace: str) -> Sequence[Service]:
    """Resolve a host name to services for a namespace. Several ServiceEntries of one namespace may each add ports."""
    found = claimants(world, hostname, namespace)
    return [service for service in found if service.namespace == found[0].namespace]


def claimants(world: World, hostname: str, namespace: str) -> list[Service]:
    """Return all services of a name that a namespace sees: those of Kubernetes first, then its own, then by age."""
    found = (
        service
        for service in services_in(world, f"host:{hostname}")
        if service.hostname == hostname and service.is_visible(namespace)
    )
    return sorted(found, key=lambda one: (one.source.kind != "Service", one.namespace != namespace))


def canonical_host(world: World, hostname: str, namespace: str) -> str:
    """Follow ExternalName Services to a service of the mesh. A name that leads elsewhere, or in a circle, stays."""
    host, seen = hostname, set[str]()
    while host not in seen and (found := services_named(world, host, namespace)):
        if not found[0].source.external_name:
            return host
        seen.add(host)
        host = found[0].source.external_name
    return hostname


def aliases_of(world: World, service: Service, namespace: str) -> list[Service]:
    """Return the ExternalName Services whose canonical host a service is."""
    found, pending = [], [service] if not service.source.external_name else []
    while pending:
        for config in world.all("Service", f"alias:{pending.pop().hostname}"):
            new = [
                declared
                for declared in declared_by(world, config)
                if declared.is_visible(namespace) and declared.hostname != service.hostname
            ]
            found += new
            pending += new
    return found
