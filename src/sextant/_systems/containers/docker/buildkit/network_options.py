"""Reads which servers of the machine's loopback a build wants forwarded, and the ticket for them."""

from contextlib import aclosing
from ipaddress import ip_address
from pathlib import Path

import msgspec

from sextant._shared.images.building.network import LOOPBACK_OPTION, TICKET_HOST, LoopbackServer
from sextant._shared.wire.grpc import GrpcError
from sextant._systems.containers.docker.buildkit.protocol import Message, read_map, write_map
from sextant._systems.containers.docker.buildkit.runtime import Runtime
from sextant._systems.containers.docker.buildkit.settings import Paths
from sextant._systems.containers.docker.daemon import Daemon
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


def ticket_of(request: Message) -> str:
    """Return the ticket that the steps of a ``SolveRequest`` will show, or ""."""
    entries = (entry.partition("=") for entry in read_map(request.options).get("add-hosts", "").split(","))
    return {name: address for name, _, address in entries}.get(TICKET_HOST, "")


async def read_ticket(daemon: Daemon, netns: Path) -> str:
    """Return the ticket of the step that runs in a network namespace, or "" if it has none."""
    try:
        async with aclosing(Runtime(daemon)) as runtime:
            hosts = await runtime.hosts_file_of_step(Paths(daemon).root, netns)
    except GrpcError as error:
        raise OSError(f"its step cannot be found: {error.message}") from error
    entries = (line.partition("\t") for line in hosts.read_text().splitlines()) if hosts else ()
    return {name: address for address, _, name in entries}.get(TICKET_HOST, "")


def _is_on_loopback(server: LoopbackServer) -> bool:
    addresses = (server.address, *server.targets)
    return bool(server.targets) and 0 < server.port < 1 << 16 and all(ip_address(one).is_loopback for one in addresses)
