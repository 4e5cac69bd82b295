"""Archives that are written or read once, from start to end: pipes, devices, and descriptors such as /dev/stdout."""

import contextlib
import io
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from sextant._cluster.capture.errors import BackupError

STDIN, STDOUT = Path("/dev/stdin"), Path("/dev/stdout")
_STANDARD = {STDIN: 0, STDOUT: 1, Path("/dev/stderr"): 2}
_DESCRIPTOR = re.compile(r"/(?:dev|proc/self)/fd/([0-9]{1,9})")


def _descriptor_of(path: Path) -> int | None:
    match = _DESCRIPTOR.fullmatch(str(path))
    return int(match[1]) if match else _STANDARD.get(path)


def is_stream(path: Path) -> bool:
    """Whether ``path`` names something that must not be replaced by a file, and cannot be read twice."""
    return _descriptor_of(path) is not None or (path.exists() and not (path.is_file() or path.is_dir()))


def _open(path: Path, flags: int) -> int:
    """Open a stream. An inherited descriptor is duplicated: it may be a socket, or another user's pipe."""
    if path.is_block_device():
        raise BackupError(f"{path} is a block device: mount it, and name a file")
    inherited = _descriptor_of(path)
    descriptor = os.open(path, flags | os.O_NOCTTY) if inherited is None else os.dup(inherited)
    if os.isatty(descriptor):
        os.close(descriptor)
        raise BackupError(f"{path} is a terminal: redirect it, or name a file for the archive")
    return descriptor


def reader(path: Path) -> io.BufferedReader:
    return os.fdopen(_open(path, os.O_RDONLY), "rb")


@contextlib.contextmanager
def writer(path: Path) -> Iterator[IO[bytes]]:
    """Open a stream for an archive. A reader that leaves early is an error, unlike for other output."""
    try:
        with os.fdopen(_open(path, os.O_WRONLY), "wb") as file:
            yield file
            file.flush()
            if path.is_file():
                os.fsync(file.fileno())
    except OSError as error:
        if error.filename is not None:
            raise
        raise BackupError(f"{path} did not get the whole archive: {error.strerror or error}") from error
