"""Temporary files for the archives that clients send."""

import asyncio
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.containers.docker.daemon import Daemon

_PREFIX = "upload-"
_WRITE_BYTES = 1 << 20


@asynccontextmanager
async def received(daemon: Daemon, body: AsyncIterator[bytes]) -> AsyncIterator[Path]:
    """Yield a file with the whole ``body``, in a temporary folder of its own."""
    path = Path(tempfile.mkdtemp(dir=daemon.directory, prefix=_PREFIX)) / "archive"
    try:
        with path.open("wb") as file:
            pending = bytearray()
            async for piece in body:
                pending += piece
                if len(pending) >= _WRITE_BYTES:
                    await asyncio.to_thread(file.write, pending)
                    pending = bytearray()
            await asyncio.to_thread(file.write, pending)
        yield path
    finally:
        await asyncio.to_thread(remove_tree, path.parent)


def remove_leftovers(daemon: Daemon) -> None:
    for folder in daemon.directory.glob(f"{_PREFIX}*"):
        remove_tree(folder)
