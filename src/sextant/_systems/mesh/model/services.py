"""The model of a service and its ports, whether a Kubernetes Service or a ServiceEntry declares it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.model.config import Config, is_exported

EXPORT_TO: Final = "networking.istio.io/exportTo"
ALIAS: Final = "ALIAS"
"""The resolution of an ExternalName Service: another name for a host, with no cluster or listener of its own."""
SERVER_FIRST_PORTS: Final = frozenset({25, 53, 3306, 27017})
"""Well-known ports of server-first protocols, on which protocol sniffing would hang."""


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
    """A service in the mesh's service registry.

    A new instance is built whenever ``source``, the declaring object, changes.
    """

    hostname: str
    source: Config
    ports: Sequence[Port]
    addresses: Sequence[str]
    export_to: Sequence[str]
    resolution: str = "STATIC"
    selector: Mapping[str, str] = field(default_factory=dict)
    is_external: bool = False
    prefers_zone: bool = False
    prefers_node: bool = False

    @property
    def namespace(self) -> str:
        return self.source.namespace

    @property
    def is_headless(self) -> bool:
        return self.source.spec.get("clusterIP") == "None"

    @property
    def is_alias(self) -> bool:
        return self.resolution == ALIAS

    @property
    def is_node_local(self) -> bool:
        """Whether clients may use only the endpoints on their own node."""
        return self.source.spec.get("internalTrafficPolicy") == "Local"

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
    """Convert a ServiceEntry, Gateway or Sidecar port to a Port. An unknown protocol becomes AUTO."""
    declared, number = port.get("protocol", "").lower(), port["number"]
    protocol = PROTOCOLS.get(declared, Protocol.AUTO)
    return Port(number, port.get("name", ""), protocol, port.get("targetPort") or number, declared == "grpc-web")
