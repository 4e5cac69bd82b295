"""Streams archives to and from a worker process that is confined to a view."""

import contextlib
import json
import os
import socket
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import started_program
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError, NotFoundError
from sextant._systems.containers.docker.files import forking, worker
from sextant._systems.containers.docker.files.changes import DELETED, Change
from sextant._systems.containers.docker.files.view import Mount, View
from sextant._systems.containers.docker.times import format_time
from sextant._systems.containers.runtime.system.descriptors import Descriptor

_PIECE_BYTES = 1 << 18


class PathNotFoundError(NotFoundError):
    """The view has no such path."""


class Archives:
    """The methods raise PathNotFoundError for a missing path, and DockerError for other failures."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._requests: socket.socket | None = None
        """Leads to the process that forks the workers."""

    async def stat_path(self, view: View, path: str) -> JSONObject:
        """Return Docker's ``ContainerPathStat``."""
        async with self._start("stat", view, path=path) as started:
            return _path_stat(await started.result())

    @contextlib.asynccontextmanager
    async def read_path(self, view: View, path: str) -> AsyncIterator[tuple[JSONObject, AsyncIterator[bytes]]]:
        """Give what ``stat_path`` returns, and an archive of the path."""
        async with self._start("read", view, path=path) as started:
            yield _path_stat(await started.result()), started

    @contextlib.asynccontextmanager
    async def export(self, root: Path) -> AsyncIterator[AsyncIterator[bytes]]:
        """Give an archive of all that is below ``root``."""
        async with self._start("export", View(str(root))) as started:
            await started.result()
            yield started

    async def read_layer(
        self, root: Path, changes: Iterable[Change], mounts: Sequence[Mount] = ()
    ) -> AsyncGenerator[bytes]:
        """Yield the pieces of an image layer with the ``changes`` below ``root``, and all that is in the ``mounts``."""
        paths = [(path, kind == DELETED) for path, kind in changes]
        async with self._start("read_layer", View(str(root), mounts), paths=paths) as started:
            await started.result()
            async for piece in started:
                yield piece

    async def extract(
        self,
        view: View,
        path: str,
        archive: AsyncIterator[bytes],
        *,
        owner: tuple[int, int] | None = None,
        keeps_kinds: bool = False,
    ) -> None:
        """Extract an archive, which may be compressed, into the directory ``path``. See ``extraction.extract``."""
        async with self._start("extract", view, path=path, owner=owner, keeps_kinds=keeps_kinds) as started:
            async for piece in archive:
                if not await started.input.write(piece):
                    break
            started.input.close()
            await started.result()

    @contextlib.asynccontextmanager
    async def _start(self, operation: str, view: View, **arguments: object) -> AsyncIterator[_Worker]:
        """Give a worker, which is killed at the end of the block."""
        with contextlib.ExitStack() as ours:
            with contextlib.ExitStack() as theirs:
                pipes = [_pipe(ours, theirs, is_input=is_input) for is_input in (True, False, False, True)]
                self._fork([end for _, end in pipes])
            stdin, stdout, stderr, lifeline = (end for end, _ in pipes)
            try:
                # Unlike orjson, json carries names that are not UTF-8.
                await stdin.write(json.dumps([operation, view, arguments]).encode() + b"\n")
                yield _Worker(stdin, stdout, stderr)
            finally:
                for end in (lifeline, stdin, stdout):
                    end.close()
                await _read_all(stderr)  # which ends with the worker

    def _fork(self, descriptors: Sequence[int]) -> None:
        if self._requests is not None:
            with contextlib.suppress(OSError):  # that process has ended, or does not keep up
                socket.send_fds(self._requests, [b"."], descriptors)
                return
            self._requests.close()
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._requests.setblocking(False)
        self._daemon.spawn(_run_forking(self._requests, theirs), "fork the workers for archives")
        socket.send_fds(self._requests, [b"."], descriptors)


async def _run_forking(ours: socket.socket, theirs: socket.socket) -> None:
    argv = (sys.executable, "-P", "-X", "utf8", "-m", forking.__name__)
    with ours, theirs:
        async with started_program(*argv, stdin=theirs.fileno()) as process:
            theirs.close()
            await process.wait()


def _pipe(ours: contextlib.ExitStack, theirs: contextlib.ExitStack, *, is_input: bool) -> tuple[Descriptor, int]:
    """Return the engine's end of a new pipe and the worker's, which the two stacks close."""
    reader, writer = os.pipe()
    own, other = (writer, reader) if is_input else (reader, writer)
    theirs.callback(os.close, other)
    return ours.enter_context(contextlib.closing(Descriptor(own))), other


async def _read_all(pipe: Descriptor) -> bytes:
    pieces = []
    while piece := await pipe.read():
        pieces.append(piece)
    return b"".join(pieces)


def _path_stat(result: JSONObject) -> JSONObject:
    return result | {"mtime": format_time(result["mtime"]) if result["mtime"] else "1970-01-01T00:00:00Z"}


class _Worker:
    """A started worker. After ``result``, it iterates over the pieces of its archive."""

    def __init__(self, stdin: Descriptor, stdout: Descriptor, stderr: Descriptor) -> None:
        self.input = stdin
        self._output = stdout
        self._outcome = stderr
        self._unread = b""

    async def result(self) -> JSONObject:
        while b"\n" not in self._unread:
            if not (piece := await self._output.read()):
                raise _failure(await _read_all(self._outcome))
            self._unread += piece
        line, _, self._unread = self._unread.partition(b"\n")
        result: JSONObject = json.loads(line)
        return result

    def __aiter__(self) -> _Worker:
        return self

    async def __anext__(self) -> bytes:
        piece, self._unread = self._unread, b""
        if piece := piece or await self._output.read(_PIECE_BYTES):
            return piece
        outcome = await _read_all(self._outcome)
        if outcome != worker.DONE:
            raise _failure(outcome)
        raise StopAsyncIteration


def _failure(outcome: bytes) -> DockerError:
    if outcome == worker.PATH_NOT_FOUND:
        return PathNotFoundError("no such file or directory")
    return DockerError(outcome.decode(errors="replace") or "the process that copies the files has ended early")
