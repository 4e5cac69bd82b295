"""Passing an archive on while it is written, so that it needs no room on the machine.

One thread has the backup written to a FIFO, perhaps by a process in a rootless node's namespaces. A second verifies
that, and copies it to a pipe for the consumer. A stage that fails closes its ends, which stops the others.
"""

import contextlib
import contextvars
import io
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

from sextant._cluster.capture.reading import verify


@dataclass(frozen=True, slots=True)
class StreamingSave:
    """A ``Save`` that can write to a FIFO. It writes about ``expected_bytes``, before compression."""

    save: Callable[[Path], None]
    expected_bytes: Callable[[], int]

    def __call__(self, archive: Path) -> None:
        self.save(archive)


@dataclass(slots=True)
class Produced:
    """An archive to be read once from ``path``. Its ``size`` is an estimate until it has been read."""

    path: Path
    size: int


class _Tee(io.RawIOBase):
    def __init__(self, source: IO[bytes], target: IO[bytes]) -> None:
        self._source = source
        self._target = target
        self.count = 0
        self.has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._source.read(len(buffer))
        self._target.write(data)
        self.count += len(data)
        self.has_ended = len(data) < len(buffer)
        buffer[: len(data)] = data
        return len(data)


@contextlib.contextmanager
def producing(save: Callable[[Path], None], archive: Path) -> Iterator[Produced]:
    """Have ``save`` write ``archive``. What the block has read is a whole backup only if its exit does not raise."""
    if not isinstance(save, StreamingSave):
        save(archive)
        yield Produced(archive, archive.stat().st_size)
        return

    def write() -> None:
        with keeper:
            save(archive)

    def check() -> None:
        with source, target:
            verify(io.BufferedReader(tee), Path("the new archive"), archive.parent)

    expected = save.expected_bytes()
    os.mkfifo(archive, 0o600)
    source = os.fdopen(os.open(archive, os.O_RDONLY | os.O_NONBLOCK), "rb")
    os.set_blocking(source.fileno(), True)
    keeper = archive.open("wb")  # so the reader sees no end before ``save`` has returned
    reading, writing = os.pipe()
    target = os.fdopen(writing, "wb")
    tee = _Tee(source, target)
    produced = Produced(Path(f"/proc/self/fd/{reading}"), expected)
    with ThreadPoolExecutor(2) as threads, os.fdopen(reading, "rb"):
        written = threads.submit(contextvars.copy_context().run, write)
        checked = threads.submit(check)
        yield produced
    if tee.has_ended:  # else the writer has failed only because the check did
        written.result()
    checked.result()
    written.result()
    produced.size = tee.count
