"""Docker's name server at 127.0.0.11, in a container's network namespace."""

import asyncio
import random
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from sextant._docker.container import Container
from sextant._docker.networks.endpoints import routed
from sextant._docker.networks.names import look_up
from sextant.foundation.component import Host
from sextant.foundation.netns import open_socket, run_inside
from sextant.node.dns import message as dns
from sextant.node.dns.forward import Forwarder
from sextant.node.dns.resolvconf import upstream_resolvers
from sextant.node.dns.server import DNSServer
from sextant.node.dns.zone import Zone
from sextant.node.net._docker_resolver import ADDRESS, PORT, redirect_queries


class EmbeddedResolver(DNSServer):
    """Answers a container's queries from all ``containers`` instead of a zone, and forwards those for other names.

    The container's own ``Dns`` servers are asked from its namespace, so it reaches nothing new through them. The
    machine's are asked from the node's namespace, but not for a container that has only internal networks.
    """

    def __init__(self, container: Container, containers: Callable[[], Sequence[Container]], netns: Path) -> None:
        inside = partial(open_socket, netns, socket.AF_INET)
        super().__init__(ADDRESS, PORT, partial(Zone, "", 0), sockets=inside)
        self._container = container
        self._containers = containers
        self._netns = netns
        if own := [server for server in container.host_config.get("Dns") or () if server != ADDRESS]:
            reachable = [server for server in own if ":" not in server]
            self._forwarder = Forwarder(lambda: reachable, inside, is_confined=True)
        else:
            self._forwarder = Forwarder(lambda: upstream_resolvers(()) if routed(container) else [])

    async def start(self, host: Host) -> None:
        await asyncio.to_thread(run_inside, self._netns, partial(redirect_queries, "udp", "tcp"))
        await super().start(host)

    def _reply(self, data: bytes, query: dns.Query, *, over_tcp: bool) -> bytes | Callable[[], Awaitable[bytes]]:
        records = look_up(self._container, self._containers(), query.name, query.type)
        if records is None:
            return partial(self._forwarder.ask, data, query, over_tcp=over_tcp)
        random.shuffle(records)
        answer = dns.Answer(records=records, is_authoritative=False, recursion_available=True)
        return dns.build_reply(query, answer, limit=None if over_tcp else query.udp_size)
