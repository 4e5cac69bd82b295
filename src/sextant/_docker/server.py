"""Serves the Engine API on a Unix socket. The engine loads at its first use, so that an idle node does not grow."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import orjson

from sextant._docker.objects import KIND_LABEL, NAMESPACE
from sextant.client.resources import SECRETS
from sextant.client.rest import RestClient, Selection
from sextant.foundation.backoff import Backoff
from sextant.foundation.component import Host
from sextant.foundation.deferred import DeferredModule
from sextant.foundation.errors import SextantError, one_sentence
from sextant.foundation.tasks import guard
from sextant.node.config import NodeConfig
from sextant.runtime.plugins.graph import Context
from sextant.wire.http.messages import Reply, Request, Response, TransportError
from sextant.wire.http.server import HttpServer, UnixListener
from sextant.wire.limits import SESSION_PATIENCE_SECONDS, HeadLimits, Limits

if TYPE_CHECKING:
    from sextant._docker import daemon, engine
    from sextant._docker.api import dispatch
else:
    daemon = DeferredModule("sextant._docker.daemon")
    engine = DeferredModule("sextant._docker.engine")
    dispatch = DeferredModule("sextant._docker.api.dispatch")

LIMITS = Limits(
    head=HeadLimits(target_bytes=1 << 20, head_bytes=1 << 20),  # a build has its arguments and logins there
    http2=False,
    idle_seconds=SESSION_PATIENCE_SECONDS,
    body_seconds=SESSION_PATIENCE_SECONDS,
    stall_seconds=SESSION_PATIENCE_SECONDS,
    drain_seconds=1.0,
    resolution_seconds=5.0,
)
"""Clients pipe archives from slow commands, and logs into pagers."""


class EngineServer:
    """The component that listens on ``socket``, for its owner alone. ``connect`` makes a client of the API server."""

    def __init__(self, connect: Callable[[], RestClient], context: Context, node: NodeConfig, socket: Path) -> None:
        self._connect = connect
        self._context = context
        self._node = node
        self._socket = socket
        self._directory = context.config.root / "docker"
        self._http = HttpServer(self._handle, [UnixListener(str(socket), 0o600)], LIMITS, context.clock, guard=None)
        self._loading = asyncio.Lock()
        self._engine: engine.Engine | None = None

    async def start(self, host: Host) -> None:
        await self._http.start(host)
        host.spawn(guard("docker engine", self._resume, host.clock, Backoff(1.0, 30.0), host.logger), name="docker")

    async def stop(self) -> None:
        await self._http.stop()
        if self._engine is not None:
            await self._engine.daemon.close()

    async def _resume(self) -> None:
        """Load the engine if containers exist, which need their ports, health checks and restarts."""
        if not any(self._directory.glob("containers/*")):  # a restored backup has only their records
            async with self._connect() as client:
                selection = Selection(labels=f"{KIND_LABEL}=container")
                records = await client.list(SECRETS, NAMESPACE, selection=selection)
            if not records["items"]:
                return
        await self._load()

    async def _load(self) -> None:
        async with self._loading:
            if self._engine is not None:
                return
            shared = daemon.Daemon(self._connect(), self._context, self._node, self._directory, self._socket)
            try:
                loaded = engine.Engine(shared)
                await loaded.recover()
            except BaseException:
                await shared.close()
                raise
            self._engine = loaded

    async def _handle(self, request: Request) -> Reply:
        try:
            await self._load()
        except (SextantError, TransportError, OSError) as error:
            message = f"Sextant's engine cannot start: {one_sentence(error)}"
            return Response(503, [("content-type", "application/json")], orjson.dumps({"message": message}))
        assert self._engine is not None
        return await dispatch.handle(self._engine, request)
