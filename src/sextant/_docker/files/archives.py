"""Streams archives to and from a worker process that is confined to a view.

These functions raise PathNotFoundError for a missing path, and DockerError for other failures.
"""

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from pathlib import Path

from sextant._docker.errors import DockerError, NotFoundError
from sextant._docker.files import worker
from sextant._docker.files.changes import DELETED, Change
from sextant._docker.files.view import View
from sextant._docker.times import format_time
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.programs import started_program
from sextant.runtime.system.descriptors import Descriptor

_PIECE_BYTES = 1 << 18


class PathNotFoundError(NotFoundError):
    """The view has no such path."""


async def stat_path(view: View, path: str) -> JSONObject:
    """Return Docker's ``ContainerPathStat``."""
    async with _start("stat", view, path=path) as started:
        return _path_stat(await started.result())


@contextlib.asynccontextmanager
async def read_path(view: View, path: str) -> AsyncIterator[tuple[JSONObject, AsyncIterator[bytes]]]:
    """Give what ``stat_path`` returns, and an archive of the path."""
    async with _start("read", view, path=path) as started:
        yield _path_stat(await started.result()), started


@contextlib.asynccontextmanager
async def export(root: Path) -> AsyncIterator[AsyncIterator[bytes]]:
    """Give an archive of all that is below ``root``."""
    async with _start("export", View(str(root))) as started:
        await started.result()
        yield started


async def read_layer(root: Path, changes: Iterable[Change]) -> AsyncGenerator[bytes, None]:
    """Yield the pieces of an image layer with the ``changes`` below ``root``."""
    paths = [(path, kind == DELETED) for path, kind in changes]
    async with _start("read_layer", View(str(root)), paths=paths) as started:
        await started.result()
        async for piece in started:
            yield piece


async def extract(
    view: View,
    path: str,
    archive: AsyncIterator[bytes],
    *,
    owner: tuple[int, int] | None = None,
    keeps_kinds: bool = False,
) -> None:
    """Extract an archive, which may be compressed, into the directory ``path``. See ``extraction.extract``."""
    async with _start("extract", view, path=path, owner=owner, keeps_kinds=keeps_kinds) as started:
        async for piece in archive:
            if not await started.input.write(piece):
                break
        started.input.close()
        await started.result()


def _path_stat(result: JSONObject) -> JSONObject:
    return result | {"mtime": format_time(result["mtime"]) if result["mtime"] else "1970-01-01T00:00:00Z"}


class _Worker:
    """A started worker. After ``result``, it iterates over the pieces of its archive."""

    def __init__(self, process: asyncio.subprocess.Process, stdin: Descriptor) -> None:
        assert process.stdout is not None
        assert process.stderr is not None
        self._process = process
        self._output = process.stdout
        self._errors = process.stderr
        self.input = stdin

    async def result(self) -> JSONObject:
        line = await self._output.readline()
        if not line:
            await self._require_success()
        result: JSONObject = json.loads(line)
        return result

    def __aiter__(self) -> "_Worker":
        return self

    async def __anext__(self) -> bytes:
        if piece := await self._output.read(_PIECE_BYTES):
            return piece
        await self._require_success()
        raise StopAsyncIteration

    async def _require_success(self) -> None:
        message = (await self._errors.read()).decode(errors="replace")
        code = await self._process.wait()
        if code == worker.PATH_NOT_FOUND:
            raise PathNotFoundError("no such file or directory")
        if code:
            raise DockerError(message or f"the process that copies the files has ended with status {code}")


@contextlib.asynccontextmanager
async def _start(operation: str, view: View, **arguments: object) -> AsyncIterator[_Worker]:
    argv = (sys.executable, "-P", "-X", "utf8", "-m", worker.__name__)
    pipe = asyncio.subprocess.PIPE
    reader, writer = os.pipe()
    with contextlib.closing(Descriptor(writer)) as ours, os.fdopen(reader, "rb") as theirs:
        async with started_program(*argv, stdin=reader, stdout=pipe, stderr=pipe, limit=_PIECE_BYTES) as process:
            theirs.close()
            # Unlike orjson, json carries names that are not UTF-8.
            await ours.write(json.dumps([operation, view, arguments]).encode() + b"\n")
            yield _Worker(process, ours)
