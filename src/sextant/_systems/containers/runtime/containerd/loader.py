"""Loads containerd's API at its first call, so that a node on which nobody uses it does not pay for it."""

import os
from functools import cached_property
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.files import presence
from sextant._shared.wire.http.h2.fields import RequestHead
from sextant._shared.wire.http.h2.stream import Stream
from sextant._shared.wire.http.hpack import Field
from sextant._shared.wire.http.stream_handlers import StreamHandler, StreamHost, StreamSink
from sextant._systems.containers.runtime.plugins.graph import Context

if TYPE_CHECKING:
    from sextant._systems.containers.runtime.containerd import server
else:
    server = DeferredModule("sextant._systems.containers.runtime.containerd.server")


class LazyAPI:
    """containerd's API, loaded or not."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._directory = context.config.root / "containerd"

    @cached_property
    def loaded(self) -> server.API:
        return server.API(self._context, self._directory)

    async def recover(self) -> None:
        """Load the API now if it has tasks to watch, or records, which keep garbage collection from their referents."""
        if os.access(self._context.config.task_root, os.F_OK) or presence.glob(self._directory, "v*/*/*.json"):
            await self.loaded.recover()

    def route(self, cri: StreamHandler) -> StreamHandler:
        return _Router(self, cri)


class _Router:
    """Sends the calls of containerd's services to its API, and all others to the CRI."""

    def __init__(self, api: LazyAPI, cri: StreamHandler) -> None:
        self._api = api
        self._cri = cri

    def open_stream(self, stream: Stream, head: RequestHead, host: StreamHost) -> StreamSink | None:
        handler = self._api.loaded.grpc if head.path.startswith(b"/containerd.") else self._cri
        return handler.open_stream(stream, head, host)

    def refuse_head(self, stream: Stream, fields: list[Field]) -> bool:
        return self._cri.refuse_head(stream, fields)
