"""Listens on the socket of one pod."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._shared.wire.http.messages import Reply, Request
from sextant._shared.wire.http.server import HttpServer, UnixListener
from sextant._shared.wire.limits import Limits
from sextant._systems.containers.docker.api.calls import Routes
from sextant._systems.containers.docker.projects.routes import routes_of
from sextant._systems.containers.docker.projects.view import ProjectView
from sextant._systems.containers.runtime.pods.state import READY, Sandbox

_POLL_SECONDS = 5.0
_LIMITS = Limits(http2=False, connections=64, drain_seconds=1.0, resolution_seconds=_POLL_SECONDS)


async def serve(
    sandbox: Sandbox,
    socket: Path,
    client: RestClient,
    answer: Callable[[Routes, Request], Awaitable[Reply]],
    listening: asyncio.Event,
) -> None:
    """Serve a pod's view until its sandbox stops. The namespace is the sandbox's, which no pod's author can set."""
    async with contextlib.AsyncExitStack() as stack:
        informers = await stack.enter_async_context(InformerFactory(client))
        project = (sandbox.config.get("labels") or {}).get(PROJECT_LABEL, "")
        view = ProjectView(informers, sandbox.metadata.get("namespace", ""), project)
        stack.callback(view.close)
        routes = routes_of(view)
        listener = UnixListener(stack.enter_context(short_address(socket)), 0o666)
        server = HttpServer(partial(answer, routes), [listener], _LIMITS, client.clock, guard=None)
        await stack.enter_async_context(running({"docker view": server}, clock=client.clock))
        listening.set()
        while sandbox.state == READY:
            await client.clock.sleep(_POLL_SECONDS)
