"""The ports and addresses of a node's machine that Services and pods claim, and the administrator's policy for them.

Nothing here does I/O. Each node decides about claims.
"""

import contextlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from ipaddress import IPv4Network
from typing import Final, Literal, Self

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds import docker_annotations

POLICY_NAMESPACE: Final = "kube-system"
POLICY_NAME: Final = "sextant-ports"
"""The ConfigMap with the administrator's port policy."""
EXEMPTIONS_NAME: Final = "sextant-ports-exemptions"
"""A ConfigMap without effect. Workers of 0.5.0 and earlier do not start unless they may watch it."""
PORTS_ANNOTATION: Final = "sextant.dev/localhost-ports"
"""``"80:8880,443:8843"`` publishes exactly these Service ports at these local ports; ``""`` publishes none."""
LOOPBACK_ANNOTATION: Final = "sextant.dev/node-loopback-ports"
"""``"5000,9418"`` on a pod forwards these TCP ports of its loopback to the node's, if the port policy allows it."""
REGISTRY_ANNOTATION: Final = "sextant.dev/node-loopback-registry"
"""``"5000/ci/app"`` lets the pod only read at that forwarded port, and push only to that repository."""
HOST_PORT_IN_USE: Final = "HostPortInUse"
"""The reason of a pod's event that names who holds a port which it failed to bind."""
LOCAL_PORT_RELEASED: Final = "LocalPortReleased"
"""The reason of a pod's event if a LoadBalancer held that port on loopback, and has given it up."""
OTLP_KEY: Final = "otlp"
"""The key of the port policy that names the namespaces of telemetry agents."""
OTLP_PORTS: Final = (4317, 4318)
FIRST_UNPRIVILEGED_PORT: Final = 1024
PRIVILEGED_PORT_OFFSET: Final = 8000
LOOPBACK: Final = "127.0.0.1"
LOOPBACK_NAMES: Final = (LOOPBACK, "localhost")
EVERY_ADDRESS: Final = "0.0.0.0"  # noqa: S104 - a wildcard to compare

_KEYS: Final = {
    "namespaces": "a namespace's name",
    "allow": "NAMESPACE ADDRESS or NAMESPACE ADDRESS:PORT",
    "sources": "an IPv4 address or CIDR",
    "loopback": "NAMESPACE PORT",
    OTLP_KEY: "a namespace's name",
}
_NAMESPACE: Final = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_PORT: Final = re.compile(r"[1-9][0-9]{0,4}")
_GRANT: Final = re.compile(rf"(?P<namespace>{_NAMESPACE.pattern})\s+(?P<address>[0-9./]+)(:(?P<port>[0-9]{{1,5}}))?")

type ClaimKind = Literal["LoadBalancer", "NodePort", "externalIP", "hostPort"]


@dataclass(frozen=True, slots=True)
class Claim:
    """A namespace's request for the traffic to a port. ``address`` may be ``EVERY_ADDRESS`` of the machine."""

    namespace: str
    kind: ClaimKind
    address: str
    port: int
    protocol: str = "TCP"
    service: str = ""
    """The name of the Service that makes the claim; "" for a pod."""

    def __str__(self) -> str:
        return f"{self.kind} {self.address}:{self.port}/{self.protocol}"

    @property
    def is_otlp_host_port(self) -> bool:
        """Whether it is what a telemetry agent on each node asks for."""
        return (self.kind, self.address, self.protocol) == (
            "hostPort",
            EVERY_ADDRESS,
            "TCP",
        ) and self.port in OTLP_PORTS


def local_ports(service: JSONMapping) -> dict[int, int]:
    """Return the local port for each published port of a Service: the same number, plus 8000 below 1024.

    With the annotation ``EXACT_PORT``, nothing is added.

    Raises:
        ValueError: the Service's annotation is malformed.

    """
    spec = service["spec"]
    if spec.get("type") != "LoadBalancer" or spec.get("loadBalancerClass"):
        return {}
    ports = [port["port"] for port in spec.get("ports") or () if (port.get("protocol") or "TCP") == "TCP"]
    annotation = (service["metadata"].get("annotations") or {}).get(PORTS_ANNOTATION)
    if annotation is None:
        return _usual_local_ports(service, ports)
    chosen = {}
    for pair in filter(None, annotation.replace(" ", "").split(",")):
        port, _, local = (int(part) if part.isascii() and part.isdecimal() else 0 for part in pair[:16].partition(":"))
        if port not in ports or not FIRST_UNPRIVILEGED_PORT <= local <= 65535:
            raise ValueError(
                f"{PORTS_ANNOTATION}: {pair[:32]!r} is not PORT:LOCAL_PORT, with a TCP port of the Service and a local "
                "port from 1024 to 65535"
            )
        chosen[port] = local
    return chosen


def local_udp_ports(service: JSONMapping) -> dict[int, int]:
    """Like ``local_ports``, for the UDP ports of a Service that asks for them."""
    spec = service["spec"]
    is_wanted = docker_annotations.annotation(service, docker_annotations.LOCAL_UDP) == "true"
    if not is_wanted or spec.get("type") != "LoadBalancer" or spec.get("loadBalancerClass"):
        return {}
    ports = [port["port"] for port in spec.get("ports") or () if port.get("protocol") == "UDP"]
    return _usual_local_ports(service, ports)


def _usual_local_ports(service: JSONMapping, ports: list[int]) -> dict[int, int]:
    is_exact = docker_annotations.annotation(service, docker_annotations.EXACT_PORT) == "true"
    offset = 0 if is_exact else PRIVILEGED_PORT_OFFSET
    return {port: port + offset * (port < FIRST_UNPRIVILEGED_PORT) for port in ports}


def load_balancer_claim(service: JSONMapping, local_port: int, protocol: str = "TCP") -> Claim:
    metadata = service["metadata"]
    return Claim(metadata["namespace"], "LoadBalancer", LOOPBACK, local_port, protocol, metadata["name"])


def health_check_claim(service: JSONMapping) -> Claim | None:
    """Return the claim to a Service's ``healthCheckNodePort``, if it has one."""
    metadata, port = service["metadata"], service["spec"].get("healthCheckNodePort")
    return Claim(metadata["namespace"], "NodePort", EVERY_ADDRESS, port, "TCP", metadata["name"]) if port else None


def proxy_claims(service: JSONMapping) -> Iterator[Claim]:
    """Yield the claims that a Service makes through the Service proxy: its node ports and external IPs."""
    spec, namespace, name = service["spec"], service["metadata"]["namespace"], service["metadata"]["name"]
    if health_check := health_check_claim(service):
        yield health_check
    for port in spec.get("ports") or ():
        protocol = port.get("protocol") or "TCP"
        if port.get("nodePort"):
            yield Claim(namespace, "NodePort", EVERY_ADDRESS, port["nodePort"], protocol, name)
        for address in spec.get("externalIPs") or ():
            yield Claim(namespace, "externalIP", address, port["port"], protocol, name)


def service_claims(service: JSONMapping) -> Iterator[Claim]:
    """Yield all claims of a Service."""
    yield from proxy_claims(service)
    yield from (load_balancer_claim(service, port, "UDP") for port in local_udp_ports(service).values())
    with contextlib.suppress(ValueError):  # nothing is published for a malformed annotation
        yield from [load_balancer_claim(service, port) for port in local_ports(service).values()]


def pod_claims(namespace: str, spec: JSONMapping) -> Iterator[Claim]:
    """Yield the host ports of a pod spec. A pod in the host's network has none: it binds what it likes."""
    if not spec.get("hostNetwork"):
        yield from declared_host_ports(namespace, spec)


def declared_host_ports(namespace: str, spec: JSONMapping) -> Iterator[Claim]:
    """Yield the ports of the machine that a pod spec names. In the host's network, they are its container ports."""
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        for port in container.get("ports") or ():
            if number := port.get("containerPort" if spec.get("hostNetwork") else "hostPort"):
                address = port.get("hostIP") or EVERY_ADDRESS
                yield Claim(namespace, "hostPort", address, number, port.get("protocol") or "TCP")


def loopback_ports(pod: JSONMapping) -> list[int]:
    """Return the ports of the node's loopback that a pod asks for. One in the host's network needs none.

    Raises:
        ValueError: its annotation is malformed.

    """
    writable_repositories(pod)  # no port is given whose limit cannot be read
    text = (pod["metadata"].get("annotations") or {}).get(LOOPBACK_ANNOTATION, "")
    return [] if pod["spec"].get("hostNetwork") else parse_loopback_ports(text)


def parse_loopback_ports(text: str) -> list[int]:
    """Parse the value of ``LOOPBACK_ANNOTATION``; raises ``ValueError``."""
    words = text.replace(",", " ").split()
    if wrong := [word for word in words if not _is_port(word)]:
        raise ValueError(f"{LOOPBACK_ANNOTATION}: {wrong[0]!a:.32} is not a port from 1 to 65535")
    return sorted(set(map(int, words)))


def writable_repositories(pod: JSONMapping) -> dict[int, set[str]]:
    """Return the forwarded ports that are limited, each with the repositories to which the pod may push there.

    Raises:
        ValueError: its annotation is malformed.

    """
    text = (pod["metadata"].get("annotations") or {}).get(REGISTRY_ANNOTATION, "")
    limits: dict[int, set[str]] = {}
    for word in text.replace(",", " ").split():
        port, _, repository = word.partition("/")
        if not _is_port(port):
            raise ValueError(f"{REGISTRY_ANNOTATION}: {word!a:.64} is not PORT or PORT/REPOSITORY")
        limits.setdefault(int(port), set()).update([repository] if repository else [])
    return limits


def _is_port(text: str) -> bool:
    return bool(_PORT.fullmatch(text)) and int(text) <= 65535


def parse_network(text: str) -> IPv4Network | None:
    """Parse an IPv4 address or CIDR; None if the text is neither."""
    try:
        return IPv4Network(text, strict=False)
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class PortPolicy:
    """The administrator's port policy. An entry that cannot be parsed allows nothing, and is in ``warnings``."""

    namespaces: frozenset[str] | None = None
    """The namespaces that may claim ports; None for all."""
    grants: tuple[tuple[str, IPv4Network, int | None], ...] = ()
    """A namespace, the addresses and the port (None for all) that it may claim although they are reserved."""
    sources: tuple[IPv4Network, ...] = ()
    """The machines besides the nodes that may reach pods, cluster IPs and the bridge address."""
    warnings: tuple[str, ...] = ()
    loopback: frozenset[tuple[str, int]] = frozenset()
    """Each namespace with a port of the node's loopback that its pods may have forwarded."""
    otlp: frozenset[str] = frozenset()
    """The namespaces whose pods get the ``OTLP_PORTS`` as host ports, but only on the node's IP."""
    problem: str = ""
    """Why the policy is unknown, so that no namespace may claim ports; else ""."""

    @classmethod
    def forbidden(cls, reader: str) -> Self:
        """Return what applies while ``reader`` may not read the policy."""
        return cls(
            problem=f"{reader} may not read the port policy (an administrator can let it get, list and watch the "
            f"ConfigMap {POLICY_NAMESPACE}/{POLICY_NAME})"
        )

    @classmethod
    def parse(cls, data: Mapping[str, str]) -> Self:
        """Parse the ConfigMap's ``data``. Entries are separated by line ends or commas; ``#`` starts a comment."""
        warnings = [f"data[{key}]: ignored: the keys are {', '.join(_KEYS)}" for key in data if key not in _KEYS]
        if "namespaces" not in data and (misspelt := list(filter(_resembles_namespaces, data))):
            data = {**data, "namespaces": "\n".join(data[key] for key in misspelt)}  # earlier releases stored any key
        names: dict[str, set[str]] = {"namespaces": set(), OTLP_KEY: set()}
        grants, sources, loopback = [], [], set()
        for key, form in _KEYS.items():
            for entry in _entries(data.get(key, ""), has_words=key in ("allow", "loopback")):
                if key in names and _NAMESPACE.fullmatch(entry):
                    names[key].add(entry)
                elif key == "allow" and (grant := _parse_grant(entry)):
                    grants.append(grant)
                elif key == "sources" and (network := parse_network(entry)):
                    sources.append(network)
                elif key == "loopback" and (pair := _parse_loopback(entry)):
                    loopback.add(pair)
                else:
                    warnings.append(f"data[{key}]: {entry!a:.200} is ignored: it is not {form}")
        limit = frozenset(names["namespaces"]) if "namespaces" in data else None
        return cls(
            limit, tuple(grants), tuple(sources), tuple(warnings), frozenset(loopback), frozenset(names[OTLP_KEY])
        )

    @staticmethod
    def known_keys() -> list[str]:
        return list(_KEYS)

    def namespace_refusal(self, namespace: str) -> str:
        """Return why a namespace may not publish ports, and the remedy; "" if it may."""
        if self.problem:
            return self.problem
        if self.namespaces is None or namespace in self.namespaces:
            return ""
        remedy = f"an administrator can add it to 'namespaces' in the ConfigMap {POLICY_NAMESPACE}/{POLICY_NAME}"
        return f"the namespace {namespace} may not publish ports ({remedy})"

    def loopback_refusal(self, namespace: str, port: int) -> str:
        """Return why a namespace's pods may not reach a port of the node's loopback, and the remedy; "" if they may."""
        if (namespace, port) in self.loopback:
            return ""
        return self.problem or (
            f"the namespace {namespace} may not reach the node's {LOOPBACK}:{port} (an administrator can add "
            f"'{namespace} {port}' to 'loopback' in the ConfigMap {POLICY_NAMESPACE}/{POLICY_NAME})"
        )

    def allows(self, claim: Claim) -> bool:
        """Whether an entry of ``allow`` covers the claim."""
        claimed = parse_network("0.0.0.0/0" if claim.address == EVERY_ADDRESS else claim.address)
        return claimed is not None and any(
            namespace == claim.namespace and port in (None, claim.port) and claimed.subnet_of(network)
            for namespace, network, port in self.grants
        )


def policy_data(config_map: JSONMapping) -> dict[str, str]:
    """Return a ConfigMap's ``data``. A key of ``binaryData`` counts as present and empty, so it allows nothing."""
    return dict.fromkeys(config_map.get("binaryData") or (), "") | dict(config_map.get("data") or {})


def _resembles_namespaces(key: str) -> bool:
    return "namespace" in key.lower() or bool(get_close_matches(key.lower(), ["namespaces", "ns"], cutoff=0.65))


def _entries(text: str, *, has_words: bool) -> Iterator[str]:
    for line in text.removeprefix("\ufeff").lower().splitlines():
        for entry in line.partition("#")[0].split(","):
            yield from filter(None, [entry.strip()]) if has_words else entry.split()


def _parse_loopback(entry: str) -> tuple[str, int] | None:
    namespace, *ports = entry.split()
    is_valid = _NAMESPACE.fullmatch(namespace) and len(ports) == 1 and _is_port(ports[0])
    return (namespace, int(ports[0])) if is_valid else None


def _parse_grant(entry: str) -> tuple[str, IPv4Network, int | None] | None:
    match = _GRANT.fullmatch(entry)
    if match is None or int(match["port"] or 0) > 65535:
        return None
    network = parse_network("0.0.0.0/0" if match["address"] == EVERY_ADDRESS else match["address"])
    return (match["namespace"], network, int(match["port"]) if match["port"] else None) if network else None
