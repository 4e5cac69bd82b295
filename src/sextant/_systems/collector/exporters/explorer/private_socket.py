"""The Unix socket at which the explorer answers for a user whom someone else has authorized."""

import contextlib
import os
from pathlib import Path
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.wire.http.messages import Handler
from sextant._shared.wire.http.server import HttpServer, UnixListener
from sextant._shared.wire.limits import Limits

_LIMITS: Final = Limits(resolution_seconds=5.0, drain_seconds=1.0)


class PrivateSocket:
    """Serves ``handler`` at ``path``, to the file's owner only. In a reload it takes the path over."""

    def __init__(self, path: Path, handler: Handler) -> None:
        self._path = path
        self._handler = handler
        self._stack = contextlib.AsyncExitStack()

    async def start(self, host: Host) -> None:
        async with contextlib.AsyncExitStack() as stack:
            make_dir(self._path.parent)
            directory = os.open(self._path.parent, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, directory)
            if self._path.is_socket():
                self._path.unlink()
            listener = UnixListener(f"/proc/self/fd/{directory}/{self._path.name}")  # short enough for bind
            server = HttpServer(self._handler, [listener], _LIMITS, host.clock)
            await server.start(host)
            stack.push_async_callback(server.stop)
            self._stack = stack.pop_all()

    async def stop(self) -> None:
        await self._stack.aclose()
