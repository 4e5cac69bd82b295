"""Forwards the proxies and mirrors of the machine's loopback to the same addresses in the steps of builds.

BuildKit shares its network namespaces among the builds that run at one time. So every namespace listens for the
servers of all running builds, and a connection is forwarded only if its step shows a ticket for that server.
"""

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.images.building.network import LoopbackServer
from sextant._systems.kubernetes.node.net.forwarder import MAX_CONNECTIONS, PortForwarder
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork

type _Place = tuple[Path, str, int]
"""A network namespace, and an address and a port in it."""
type TicketReader = Callable[[], Awaitable[str]]
"""Returns the ticket of the step that now runs in one network namespace, or ""."""


class StepLoopback:
    """The listeners in the steps' network namespaces."""

    def __init__(self, host: Host, machine: MachineNetwork) -> None:
        self._host = host
        self._machine = machine
        self._namespaces: dict[str, tuple[Path, TicketReader]] = {}
        self._builds: list[tuple[str, Sequence[LoopbackServer]]] = []
        """The ticket and the servers of each running build."""
        self._forwarders: dict[_Place, PortForwarder] = {}
        self._changing = asyncio.Lock()

    @asynccontextmanager
    async def forwarding(self, servers: Sequence[LoopbackServer], ticket: str) -> AsyncIterator[None]:
        """Let the steps that show ``ticket`` reach ``servers`` during the block."""
        build = (ticket, servers)
        self._builds.append(build)
        try:
            await self._synchronize()
            yield
        finally:
            self._builds.remove(build)
            await asyncio.shield(self._synchronize())

    async def add(self, key: str, netns: Path, read_ticket: TicketReader) -> None:
        self._namespaces[key] = (netns, read_ticket)
        await self._synchronize()

    async def remove(self, key: str) -> None:
        """Close a namespace's listeners, which would keep it alive."""
        self._namespaces.pop(key, None)
        await self._synchronize()

    async def _synchronize(self) -> None:
        async with self._changing:
            wanted = {
                (netns, server.address, server.port): read_ticket
                for netns, read_ticket in self._namespaces.values()
                for _, servers in self._builds
                for server in servers
            }
            for place in self._forwarders.keys() - wanted.keys():
                await self._forwarders.pop(place).stop()
            for place in wanted.keys() - self._forwarders.keys():
                forwarder = _Forwarder(place, partial(self._granted_server, place, wanted[place]), self._machine)
                await forwarder.start(self._host)
                self._forwarders[place] = forwarder

    async def _granted_server(self, place: _Place, read_ticket: TicketReader) -> LoopbackServer:
        """Return the server for a connection at ``place``, or raise if the build of its step has none there."""
        _, *endpoint = place
        ticket = await read_ticket()
        granted = (server for own, servers in self._builds if own and own == ticket for server in servers)
        for server in granted:
            if [server.address, server.port] == endpoint:
                return server
        raise PermissionError("it is forwarded for another build")


class _Forwarder(PortForwarder):
    def __init__(
        self, place: _Place, find_server: Callable[[], Awaitable[LoopbackServer]], machine: MachineNetwork
    ) -> None:
        netns, address, port = place
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        near = partial(open_socket, netns, family, socket.SOCK_STREAM)
        super().__init__(address, port, address, port, near=near, per_peer=MAX_CONNECTIONS)
        self._find_server = find_server
        self._machine = machine

    async def _connect(self, peer: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        del peer
        server = await self._find_server()
        *first, last = server.targets
        for target in first:
            try:
                return await self._connect_to(server, target)
            except ConnectionRefusedError:
                continue
        return await self._connect_to(server, last)

    async def _connect_to(
        self, server: LoopbackServer, target: str
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        is_ipv6 = ":" in target
        sock = await self._machine.open_socket("tcp6" if is_ipv6 else "tcp4")
        try:
            sock.setblocking(False)
            if server.source and not is_ipv6:
                sock.bind((server.source, 0))
            await asyncio.get_running_loop().sock_connect(sock, (target, server.port))
            return await asyncio.open_connection(sock=sock)
        except BaseException:
            sock.close()
            raise
