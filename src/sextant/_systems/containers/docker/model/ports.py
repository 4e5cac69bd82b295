"""A container's exposed and published ports, and the share of them that Services can carry."""

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds.pod_ports import TOOL_PORTS
from sextant._systems.containers.docker.errors import InvalidParameterError

PROTOCOLS = ("tcp", "udp", "sctp")
MAX_PORTS = 32
"""How many of a workload's ports are published, and how many its Service lists."""
PORT_RANGE = re.compile(r"([0-9]{1,5})(?:-([0-9]{1,5}))?(?:/(tcp|udp|sctp))?", re.IGNORECASE)
TLS_PORTS = (443, 8443)
SPARE_PORTS = range(20000, 30000)
"""Few servers use them, and neither node ports nor ephemeral ones."""
_REGISTRY_IMAGE = re.compile(r"\b(registry|distribution|zot)\b[^/]*$")
_REGISTRY_VARIABLES = ("REGISTRY_HTTP_", "REGISTRY_STORAGE", "REGISTRY_PROXY_")


class Binding(NamedTuple):
    """An entry of ``PortBindings``. The container's ``port`` gets one of ``host_ports``, where 0 is any free one."""

    port: int
    protocol: str
    host_ip: str
    host_ports: range


@dataclass(frozen=True, slots=True)
class Ports:
    """A workload's TCP ports in the container by their port at localhost, and all known ports with their protocol."""

    published: Mapping[int, int]
    listed: Sequence[tuple[int, str]]
    published_udp: Mapping[int, int] = field(default_factory=dict)

    @property
    def tcp(self) -> list[int]:
        return [port for port, protocol in self.listed if protocol == "TCP"]


def parse_range(text: str) -> range:
    """Read ``8000`` or ``8000-8010``. An empty text is the port 0."""
    match = PORT_RANGE.fullmatch(text or "0")
    if not (match and int(match[1]) <= int(match[2] or match[1]) < 65536):
        raise InvalidParameterError(f'invalid port specification: "{text}"')
    return range(int(match[1]), int(match[2] or match[1]) + 1)


def parse_port(text: str) -> tuple[int, str]:
    """Read ``80`` or ``53/udp`` as a number and a protocol."""
    number, _, protocol = text.partition("/")
    if "-" in number:
        raise InvalidParameterError(f'invalid port specification: "{number}"')
    return parse_range(number).start, protocol.lower() or "tcp"


def bindings(host_config: JSONMapping) -> list[Binding]:
    result = []
    for text, entries in (host_config.get("PortBindings") or {}).items():
        port, protocol = parse_port(text)
        result += [Binding(port, protocol, entry["HostIp"], parse_range(entry["HostPort"])) for entry in entries or ()]
    return result


def spare_ports(port: int) -> list[int]:
    """Return the ports to try in place of one that cannot be had. The first ends in the same four digits."""
    return [SPARE_PORTS[(port + step) % len(SPARE_PORTS)] for step in range(200)]


def looks_like_registry(image: str, variables: Iterable[str]) -> bool:
    """Guess by an image's name, and by the variables that configure CNCF Distribution."""
    return bool(_REGISTRY_IMAGE.search(image)) or any(name.startswith(_REGISTRY_VARIABLES) for name in variables)


def service_ports(wanted: Iterable[Binding], exposed: Iterable[str]) -> tuple[Ports, list[str]]:
    """Return the ports of a workload's Services, and each request that they do not meet."""
    # The ports of tools come last, as the first port must answer.
    wanted = sorted(wanted, key=lambda binding: binding.port in TOOL_PORTS)
    published, problems = _publish(wanted)
    listed = [(binding.port, binding.protocol.upper()) for binding in wanted]
    for text in exposed:
        try:
            numbers = parse_range(text)
        except InvalidParameterError:
            numbers = range(0)
        if numbers.start:
            protocol = text.partition("/")[2].upper() or "TCP"
            listed += [(number, protocol) for number in numbers[:MAX_PORTS]]
        else:
            problems.append(f"expose {text}, which is neither a port nor a range")
    listed.sort(key=lambda entry: entry[0] in TOOL_PORTS)
    return Ports(published["tcp"], list(dict.fromkeys(listed))[:MAX_PORTS], published["udp"]), problems


def _publish(wanted: Iterable[Binding]) -> tuple[dict[str, dict[int, int]], list[str]]:
    published: dict[str, dict[int, int]] = {"tcp": {}, "udp": {}}
    problems, unpublished = [], []
    for port, protocol, host_ip, host_ports in wanted:
        if protocol in published and len(published[protocol]) < MAX_PORTS:
            local = host_ports.start or port
            first = published[protocol].setdefault(local, port)
            if first != port:
                problems.append(f"the port {port}, as {local} leads to {first}")
        else:
            unpublished.append(f"{port}/{protocol}")
        address = ipaddress.ip_address(host_ip or "::")
        if not (address.is_loopback or address.is_unspecified):
            problems.append(f"the address {address} of the port {port}: a workload is published only at localhost")
    if unpublished:
        names = ", ".join(unpublished[:3]) + (f" and {len(unpublished) - 3} more" if unpublished[3:] else "")
        problems.append(f"the port {names}: localhost gets {MAX_PORTS} each of TCP and UDP")
    return published, problems
