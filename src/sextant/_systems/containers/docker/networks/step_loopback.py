"""Forwards the proxies and mirrors of the machine's loopback to the same addresses in the steps of builds.

BuildKit shares its network namespaces, and even its steps, among the builds that run at one time. So every namespace
has the servers of all running builds, and no longer than one of them runs.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import AsyncIterator, Sequence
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


class StepLoopback:
    """The listeners in the steps' network namespaces."""

    def __init__(self, host: Host, machine: MachineNetwork) -> None:
        self._host = host
        self._machine = machine
        self._namespaces: dict[str, Path] = {}
        self._builds: Counter[LoopbackServer] = Counter()
        """How many running builds have named each server."""
        self._forwarders: dict[_Place, PortForwarder] = {}
        self._changing = asyncio.Lock()

    @asynccontextmanager
    async def forwarding(self, servers: Sequence[LoopbackServer]) -> AsyncIterator[None]:
        """Let steps reach ``servers`` during the block."""
        self._builds += Counter(servers)
        try:
            await self._synchronize()
            yield
        finally:
            self._builds -= Counter(servers)
            await asyncio.shield(self._synchronize())

    async def add(self, key: str, netns: Path) -> None:
        self._namespaces[key] = netns
        await self._synchronize()

    async def remove(self, key: str) -> None:
        """Close a namespace's listeners, which would keep it alive."""
        self._namespaces.pop(key, None)
        await self._synchronize()

    async def _synchronize(self) -> None:
        async with self._changing:
            wanted = {
                (netns, server.address, server.port): server
                for netns in self._namespaces.values()
                for server in self._builds
            }
            for place in self._forwarders.keys() - wanted.keys():
                await self._forwarders.pop(place).stop()
            for place in wanted.keys() - self._forwarders.keys():
                forwarder = _Forwarder(place[0], wanted[place], self._machine)
                await forwarder.start(self._host)
                self._forwarders[place] = forwarder


class _Forwarder(PortForwarder):
    def __init__(self, netns: Path, server: LoopbackServer, machine: MachineNetwork) -> None:
        family = socket.AF_INET6 if ":" in server.address else socket.AF_INET
        near = partial(open_socket, netns, family, socket.SOCK_STREAM)
        super().__init__(server.address, server.port, server.address, server.port, near=near, per_peer=MAX_CONNECTIONS)
        self._loopback_server = server
        self._machine = machine

    async def _connect(self, peer: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        del peer
        *first, last = self._loopback_server.targets
        for target in first:
            try:
                return await self._connect_to(target)
            except ConnectionRefusedError:
                continue
        return await self._connect_to(last)

    async def _connect_to(self, target: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        server, is_ipv6 = self._loopback_server, ":" in target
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
