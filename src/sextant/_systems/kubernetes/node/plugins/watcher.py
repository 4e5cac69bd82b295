"""Discovery of kubelet plug-ins through their registration sockets in ``plugins_registry``.

Upstream counterpart: kubelet's plugin watcher.
"""

import contextlib
import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.wire.grpc import GrpcError
from sextant._systems.kubernetes.node.plugins.protocols import REGISTRATION, call

POLL_SECONDS = 2.0
_CALL_SECONDS = 5.0
type _Socket = tuple[Path, int]  # with the time it was made at: a new one under the same name is another plug-in

logger = logging.getLogger("sextant.node.plugins")


class PluginHandler(Protocol):
    """The registration handler for one type of kubelet plug-in."""

    async def register(self, name: str, endpoint: Path, versions: list[str]) -> None: ...

    async def deregister(self, name: str) -> None: ...


class PluginWatcher:
    """Watches for plug-in sockets and registers them. A failure is reported to the plug-in and retried."""

    def __init__(self, directory: Path, handlers: Mapping[str, PluginHandler], clock: Clock) -> None:
        self._directory = directory
        self._handlers = handlers
        self._clock = clock
        self._registered: dict[_Socket, tuple[str, str]] = {}

    async def run(self) -> None:
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o750)
        seen: set[_Socket] = set()
        async for attempt in every(POLL_SECONDS, "plug-in registration", self._clock, logger, first_after=0):
            with attempt:
                present = {
                    (path, path.stat().st_ctime_ns) for path in self._directory.rglob("[!.]*") if path.is_socket()
                }
                for socket in self._registered.keys() - present:
                    kind, name = self._registered.pop(socket)
                    if (kind, name) not in self._registered.values():
                        await self._handlers[kind].deregister(name)
                for socket in present - self._registered.keys():
                    if (problem := await self._register(socket)) and socket not in seen:
                        logger.warning("the plug-in at %s is not registered: %s", socket[0], problem)
                seen = present

    async def _register(self, socket: _Socket) -> str:
        problem = ""
        try:
            info = await call(socket[0], REGISTRATION, "GetInfo", {}, _CALL_SECONDS)
            if (handler := self._handlers.get(info["type"])) is None:
                problem = (
                    f"no handler registered for plugin type {info['type']!r} (valid values: {list(self._handlers)})"
                )
            else:
                await handler.register(info["name"], Path(info["endpoint"] or socket[0]), info["supportedVersions"])
                self._registered[socket] = info["type"], info["name"]
        except (SextantError, GrpcError, OSError) as error:
            problem = one_sentence(error)
        with contextlib.suppress(GrpcError):  # one that has gone needs no answer
            await call(
                socket[0],
                REGISTRATION,
                "NotifyRegistrationStatus",
                {"pluginRegistered": not problem, "error": problem},
                _CALL_SECONDS,
            )
        return problem
