"""Reads which servers of the machine's loopback a build wants forwarded to its steps."""

from ipaddress import ip_address

import msgspec

from sextant._shared.images.building.network import LOOPBACK_OPTION, LoopbackServer
from sextant._systems.containers.docker.buildkit.protocol import Message, read_map, write_map
from sextant._systems.containers.docker.errors import InvalidParameterError


def take_loopback_servers(request: Message) -> list[LoopbackServer]:
    """Return the servers that a ``SolveRequest`` wants forwarded, and remove them from it."""
    options = read_map(request.options)
    if LOOPBACK_OPTION not in options:
        return []
    try:
        servers = msgspec.json.decode(options.pop(LOOPBACK_OPTION), type=list[LoopbackServer])
        is_valid = all(map(_is_on_loopback, servers))
    except ValueError:
        is_valid = False
    if not is_valid:
        raise InvalidParameterError(f"the build option {LOOPBACK_OPTION} is not a list of servers on loopback")
    write_map(request.options, options)
    return servers


def _is_on_loopback(server: LoopbackServer) -> bool:
    addresses = (server.address, *server.targets)
    return bool(server.targets) and 0 < server.port < 1 << 16 and all(ip_address(one).is_loopback for one in addresses)
