"""Socket activation for a local cluster's mesh: the control plane is loaded at its first use, and then stays."""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.kube.client.leaderelection import Candidacy
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.accept import TCPListener, bind_tcp
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.kubernetes.demand import watch_demand
from sextant._systems.mesh.kubernetes.registration import register
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.startup import (
    RELOAD_SECONDS,
    Handover,
    Listeners,
    closing,
    configured_listeners,
    current_authority,
    persistently,
    webhook_url,
)

if TYPE_CHECKING:
    from sextant._systems.mesh.server import pilot
else:
    pilot = DeferredModule("sextant._systems.mesh.server.pilot")

logger = logging.getLogger("sextant.mesh")


def can_stand_by(config: MeshConfig) -> bool:
    """Whether the mesh serves a local cluster and has no files of the user's, whose errors must show at the start."""
    files = (config.config_dir, config.mesh_config, config.tls_cert_file, config.tls_key_file, config.ca_cert_file)
    return bool(config.bridge_address) and not (config.patch or any(files))


class Standby:
    """Keeps the ports, CA, webhooks and Lease of an unused mesh, and starts ``Pilot`` for a connection or an object.

    Connections wait in the backlog meanwhile. A failure to load ends the process, as a failed start does.
    """

    def __init__(self, config: MeshConfig, client: RestClient) -> None:
        self._config = config
        self._client = client
        self._stack = AsyncExitStack()
        self._sockets: list[socket.socket] = []
        self._needed = asyncio.Event()
        self._stopping = asyncio.Event()
        self._busy = asyncio.Lock()

    async def start(self, host: Host) -> None:
        self._host = host
        host.spawn(closing(self._client), name="client")
        try:
            listeners = Listeners(*[await self._bind(group) for group in configured_listeners(self._config)])
            fresh = Authority.create("cluster.local", host.clock.now())
            await self._register(await persistently(host.clock, partial(self._load_authority, fresh)))
        except BaseException:
            await self.stop()
            raise
        self._reconcile: asyncio.Future[Callable[[], Awaitable[None]]] = asyncio.Future()
        if self._config.leader_elect:
            candidacy = Candidacy(self._client, "sextant-mesh", self._lead, rejoins=True)
            self._stack.push_async_callback(candidacy.stop)
            await candidacy.start(host)
        host.spawn(self._run(listeners), name="stand-by")

    async def stop(self) -> None:
        self._stopping.set()
        async with self._busy:
            await self._stack.aclose()

    async def _lead(self) -> None:
        reconcile = await asyncio.shield(self._reconcile)
        await reconcile()

    async def _bind(self, listeners: list[TCPListener]) -> list[TCPListener]:
        sockets = [self._stack.enter_context(await bind_tcp(listener)) for listener in listeners]
        self._sockets += sockets
        return [replace(listener, sock=sock) for listener, sock in zip(listeners, sockets, strict=True)]

    async def _run(self, listeners: Listeners) -> None:
        async with self._busy:
            if not self._stopping.is_set():
                await first_of(self._stopping.wait(), self._load_when_needed(listeners))

    async def _load_when_needed(self, listeners: Listeners) -> None:
        await self._wait_until_needed()
        handover = Handover(listeners, self._authority, self._reconcile.set_result)
        loaded = pilot.Pilot(self._config, self._client, handover=handover)
        self._stack.push_async_callback(loaded.stop)
        await loaded.start(self._host)

    async def _wait_until_needed(self) -> None:
        config, loop = self._config, asyncio.get_running_loop()
        demand = partial(
            watch_demand, self._client, config.namespace, self._wake, installs=not config.existing_crds_only
        )
        logger.info("standing by until the mesh is used")
        async with AsyncExitStack() as stack:
            for sock in self._sockets:
                loop.add_reader(sock, self._wake, f"a connection to port {sock.getsockname()[1]}")
                stack.callback(loop.remove_reader, sock)
            await first_of(self._needed.wait(), persistently(self._host.clock, demand), self._follow_authority())

    def _wake(self, cause: str) -> None:
        if not self._needed.is_set():
            logger.info("loading the mesh for %s", cause)
            self._needed.set()

    async def _load_authority(self, fresh: Authority) -> Authority:
        return await current_authority(fresh, self._config, self._client, self._host.clock)

    async def _register(self, authority: Authority) -> None:
        work = partial(register, self._client, self._config.namespace, webhook_url(self._config), authority.roots)
        await persistently(self._host.clock, work)
        self._authority = authority

    async def _follow_authority(self) -> None:
        async for attempt in every(
            RELOAD_SECONDS, "standby authority", self._host.clock, logger, complaint="keeping the authority"
        ):
            with attempt:
                if (authority := await self._load_authority(self._authority)).files != self._authority.files:
                    await self._register(authority)
