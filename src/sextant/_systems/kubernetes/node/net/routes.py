"""The host's IPv4 routes and links, as iproute2 reports them."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from ipaddress import IPv4Network

import orjson

from sextant._shared.foundation.children.blocking import blocking_output
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import ProgramError, find_program

OWN_METRIC = 9600
"""The metric of the routes that a node adds.

``ip route replace`` replaces only a route of the same metric, so another program's stays, and takes precedence.
"""
SERVICE_PROTOCOL = "96"
"""The routing protocol number that marks a node's routes to Services, so that the next agent can take them over."""
_OWN_LINKS = "sextant"  # what the names of the bridge and the tunnel begin with
_SHORTEST_PREFIX = 8  # shorter ones stand for a default route, as a VPN's 0.0.0.0/1 does
_ANY_REMOTE_HOST = "198.51.100.1"  # RFC 5737: only a default route leads there


@dataclass(frozen=True, slots=True)
class Route:
    """A route of any routing table. The host's own addresses have routes too. ``link`` is "" if it has none."""

    destination: IPv4Network
    link: str = ""
    protocol: str = ""
    table: str = "main"

    def __str__(self) -> str:
        return f"{self.destination} on {self.link}" if self.link else str(self.destination)


def read_routes() -> list[Route]:
    """Return the routes to particular networks, the widest first; none if iproute2 is not installed.

    Raises:
        ProgramError: they cannot be listed.

    """
    return particular(read_all_routes())


def read_all_routes() -> list[Route]:
    """Return the routes of all tables, default routes too; none if iproute2 is not installed.

    Raises:
        ProgramError: they cannot be listed.

    """
    return list(parse_routes(_ip("-4", "route", "show", "table", "all")))


def parse_routes(entries: Iterable[JSONObject]) -> Iterator[Route]:
    """Yield the routes in the output of ``ip -json route``. A multipath route is yielded once for each link."""
    for entry in entries:
        if entry.get("type") not in ("broadcast", "throw"):
            destination = IPv4Network("0.0.0.0/0" if entry["dst"] == "default" else entry["dst"])
            for hop in entry.get("nexthops") or (entry,):
                yield Route(destination, hop.get("dev", ""), entry.get("protocol", ""), entry.get("table", "main"))


def particular(routes: Iterable[Route]) -> list[Route]:
    """Return the routes that do not stand for a default route, the widest first."""
    narrow = (route for route in routes if route.destination.prefixlen >= _SHORTEST_PREFIX)
    return sorted(narrow, key=lambda route: route.destination.prefixlen)


def overlapping(routes: Iterable[Route], cidr: str, bridge: str = "") -> Route | None:
    """Return the first route of another program that overlaps ``cidr``. ``bridge`` names a further link of ours."""
    network = IPv4Network(cidr)
    foreign = (route for route in routes if not route.link.startswith(_OWN_LINKS) and route.link != (bridge or None))
    return next((route for route in foreign if route.destination.overlaps(network)), None)


def uplink_mtu() -> int | None:
    """Return the MTU of the route to other networks, following policy routing; None if there is no such route."""
    try:
        routes = _ip("route", "get", _ANY_REMOTE_HOST)
    except ProgramError:  # "Network is unreachable"
        return None
    mtus = [metric["mtu"] for route in routes for metric in route.get("metrics", ()) if "mtu" in metric]
    mtus += [link["mtu"] for route in routes for link in _ip("link", "show", "dev", route["dev"])]
    return min(mtus, default=None)


def mtu_at(address: str) -> int | None:
    """Return the MTU of the link that has ``address``, or None if none has it."""
    return min((link["mtu"] for link in _ip("address", "show", "to", address) if "mtu" in link), default=None)


def networks_of(link: str) -> set[IPv4Network]:
    """Return the networks in which ``link`` has an address, even if it is down or their routes are gone."""
    entries = (entry for listed in _ip("-4", "address", "show", "dev", link) for entry in listed["addr_info"])
    return {IPv4Network((entry["local"], entry["prefixlen"]), strict=False) for entry in entries}


def has_ports(bridge: str) -> bool:
    """Whether any link is attached to ``bridge``, which must exist."""
    return any(_ip("link", "show", "master", bridge))


def run_ip(*arguments: str, stdin: bytes = b"") -> bytes:
    """Run ``ip`` in the network namespace of the calling thread, and return its output.

    Raises:
        ProgramError: it is missing, failed or timed out.

    """
    return blocking_output(find_program("ip") or "ip", *arguments, input=stdin.decode()).encode()


def _ip(*arguments: str) -> list[JSONObject]:
    try:
        return list(orjson.loads(run_ip("-json", *arguments) or b"[]")) if find_program("ip") else []
    except orjson.JSONDecodeError as error:
        raise ProgramError(f"ip {' '.join(arguments)} does not print JSON: {error}") from error


def uplinks_of(routes: Iterable[Route]) -> list[str]:
    """Return the links that have a default route in the main table."""
    return sorted(
        {route.link for route in routes if route.table == "main" and route.link and not route.destination.prefixlen}
    )
