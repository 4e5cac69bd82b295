"""Serves the Engine API on a Unix socket. The engine loads at its first use, so that an idle node does not grow."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import orjson

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.kube.client.resources import SECRETS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.containers import RECORD_LABEL
from sextant._shared.wire.http.messages import Reply, Request, Response, TransportError
from sextant._shared.wire.http.server import HttpServer, UnixListener
from sextant._shared.wire.limits import SESSION_PATIENCE_SECONDS, HeadLimits, Limits
from sextant._systems.containers.docker.objects import NAMESPACE
from sextant._systems.containers.runtime.plugins.graph import Context, Plugins
from sextant._systems.containers.runtime.pods.state import Sandbox
from sextant._systems.kubernetes.node.config import NodeConfig
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError

if TYPE_CHECKING:
    from sextant._systems.containers.docker import daemon, engine
    from sextant._systems.containers.docker.api import dispatch
    from sextant._systems.containers.docker.api.calls import Route
    from sextant._systems.containers.docker.inventory import routes as inventory
    from sextant._systems.containers.docker.projects import sockets
else:
    daemon = DeferredModule("sextant._systems.containers.docker.daemon")
    engine = DeferredModule("sextant._systems.containers.docker.engine")
    dispatch = DeferredModule("sextant._systems.containers.docker.api.dispatch")
    inventory = DeferredModule("sextant._systems.containers.docker.inventory.routes")
    sockets = DeferredModule("sextant._systems.containers.docker.projects.sockets")

logger = logging.getLogger("sextant.docker")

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
    """The component that listens on ``socket``, for its owner alone. ``connect`` makes a client of the API server.

    It also serves the read-only views of ``projects`` to the pods that ask for one.
    """

    def __init__(self, connect: Callable[[], RestClient], context: Context, node: NodeConfig, socket: Path) -> None:
        self._connect = connect
        self._context = context
        self._node = node
        self._socket = socket
        self._directory = context.config.root / "docker"
        listener = UnixListener(str(socket), 0o600)
        self._http = HttpServer(self._handle_owner, [listener], LIMITS, context.clock, guard=None)
        self._loading = asyncio.Lock()
        self._engine: engine.Engine | None = None
        self._inventory: inventory.Inventory | None = None
        self._views = TaskSet(lambda error: logger.error("a pod's view of its project has failed", exc_info=error))
        self._view_starts: dict[str, asyncio.Event] = {}
        """By the sandbox's ID: set when its view listens, or has failed."""

    async def start(self, host: Host) -> None:
        await self._http.start(host)
        host.spawn(guard("docker engine", self._resume, host.clock, Backoff(1.0, 30.0), host.logger), name="docker")
        await Plugins("sandbox", self._context.plugins).single().containers.docker_sockets.serve_with(self._open_view)

    async def stop(self) -> None:
        await self._views.cancel()
        await self._http.stop()
        if self._engine is not None:
            await self._engine.close()

    async def _resume(self) -> None:
        """Load the engine if containers exist, which need their ports, health checks and restarts.

        The steps of a build that has ended with the node's last process need the engine too, which kills them.
        """
        has_work = any(self._directory.glob("containers/*")) or any(self._directory.glob("buildkit-*/run"))
        if not has_work:  # a restored backup has only the containers' records
            async with self._connect() as client:
                selection = Selection(labels=f"{RECORD_LABEL}=container")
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

    async def _open_view(self, sandbox: Sandbox, socket: Path) -> None:
        if sandbox.id not in self._view_starts:
            self._view_starts[sandbox.id] = asyncio.Event()
            self._views.spawn(self._serve_view(sandbox, socket), name="docker view")
        await self._view_starts[sandbox.id].wait()

    async def _serve_view(self, sandbox: Sandbox, socket: Path) -> None:
        try:
            async with self._connect() as client:
                await sockets.serve(sandbox, socket, client, self._handle, self._view_starts[sandbox.id])
        finally:
            self._view_starts.pop(sandbox.id).set()

    async def handle_api_server(self, request: Request, parts: list[str]) -> Reply:
        """Answer the engine's part of the kubelet API. A list of no containers does not load the engine."""
        try:
            if self._engine is None:
                await (self._resume() if parts == ["containers"] else self._load())
        except (SextantError, TransportError, OSError) as error:
            raise RequestError(503, f"Sextant's engine cannot start: {one_sentence(error)}") from error
        if self._engine is None:
            return Response(200, [("content-type", "application/json")], orjson.dumps({"items": []}))
        self._inventory = self._inventory or inventory.Inventory(self._engine)
        return await self._inventory.handle(request, parts)

    async def _handle_owner(self, request: Request) -> Reply:
        return await self._handle(dispatch.ROUTES, request)

    async def _handle(self, routes: Sequence[Route], request: Request) -> Reply:
        try:
            await self._load()
        except (SextantError, TransportError, OSError) as error:
            message = f"Sextant's engine cannot start: {one_sentence(error)}"
            return Response(503, [("content-type", "application/json")], orjson.dumps({"message": message}))
        assert self._engine is not None
        return await dispatch.handle(self._engine, request, routes)
