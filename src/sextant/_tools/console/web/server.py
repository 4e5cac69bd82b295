"""The console as a component: its port for browsers, and its Unix socket for sign-in links."""

import contextlib
import logging
import socket
from pathlib import Path
from typing import Final

import msgspec

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.client.debug_container import Toolbox
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from sextant._shared.wire.limits import Limits
from sextant._tools.console.web.backends import Backends
from sextant._tools.console.web.config import ConsoleConfig
from sextant._tools.console.web.links import socket_path
from sextant._tools.console.web.replies import UPSTREAM_ERRORS, data, refusal
from sextant._tools.console.web.router import Router
from sextant._tools.console.web.sessions import Sessions

logger = logging.getLogger("sextant.console.web.server")

_LIMITS: Final = Limits(resolution_seconds=5.0, drain_seconds=1.0)
"""Coarse timers, so that an idle console seldom wakes up."""
_MAX_CREDENTIALS_BYTES: Final = 1 << 20
_SWEEP_SECONDS: Final = 60.0


class ConsoleServer:
    """Serves the web console on loopback. ``url`` is its address once it has started."""

    def __init__(self, config: ConsoleConfig, clock: Clock | None = None) -> None:
        self._config = config
        self._clock = clock or SystemClock()
        self._sessions = Sessions(self._clock)
        self._backends = Backends(config, self._clock)
        self._stack = contextlib.AsyncExitStack()
        self.url = ""

    async def start(self, host: Host) -> None:
        config = self._config
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(self._backends.close)
            stack.push_async_callback(self._sessions.close)
            if config.directory:  # first, since clients take an answer from the port to mean that it is there
                listener = UnixListener(stack.enter_context(socket_path(Path(config.directory))))
                links = HttpServer(self._serve_link, [listener], _LIMITS, self._clock)
                await links.start(host)
                stack.push_async_callback(links.stop)
            port = TCPListener(port=config.port, sock=_inherited(config.descriptor), serves_every_user=True)
            pages = HttpServer(Router(self._sessions, self._backends), [port], _LIMITS, self._clock)
            await pages.start(host)
            stack.push_async_callback(pages.stop)
            self.url = f"http://127.0.0.1:{pages.addresses[0][1]}"
            host.spawn(self._end_expired_sessions(), name="sessions")
            self._stack = stack.pop_all()

    async def stop(self) -> None:
        await self._stack.aclose()

    async def link(self, config: ClientConfig, toolbox: Toolbox | None = None) -> str:
        """Return a link that signs in once with the credentials of ``config``.

        The code is in the fragment, which browsers and link previews do not send.
        """
        code = await self._sessions.invite(config, toolbox)
        return f"{self.url}/#sign-in={code}"

    async def _serve_link(self, request: Request) -> Response:
        try:
            config = msgspec.json.decode(await request.body(_MAX_CREDENTIALS_BYTES), type=ClientConfig)
            if config.exec_plugin is not None or config.oidc_user is not None:
                return refusal(failure(400, "BadRequest", "the cluster's console runs no credential plug-in"))
            query = request.query()
            toolbox = Toolbox(query["toolbox"][0], query["node"][0]) if {"toolbox", "node"} <= query.keys() else None
            return data((await self.link(config, toolbox)).encode(), "text/plain")
        except (msgspec.DecodeError, ValueError, OSError) as error:
            return refusal(failure(400, "BadRequest", f"the credentials cannot be used: {error}"))
        except UPSTREAM_ERRORS as error:
            return refusal(error)

    async def _end_expired_sessions(self) -> None:
        async for attempt in every(_SWEEP_SECONDS, "session expiry", self._clock, logger):
            with attempt:
                await self._sessions.end_expired()


def _inherited(descriptor: int) -> socket.socket | None:
    if descriptor < 0:
        return None
    listening = socket.socket(fileno=descriptor)
    listening.setblocking(False)
    listening.set_inheritable(False)
    return listening
