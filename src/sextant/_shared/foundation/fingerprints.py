"""Fingerprints: short identifiers of Sextant's own code and of programs, cheap enough to compute at every start."""

import hashlib
import os
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path

import sextant

_EDGE_BYTES = 1 << 20


@cache
def code_fingerprint() -> str:
    """Identify the installed code. Unlike the version number, it differs between any two builds that differ."""
    return package_fingerprint(Path(sextant.__path__[0]))


def package_fingerprint(package: Path) -> str:
    """Identify a package by the hashes in its wheel's RECORD, or in a source tree by its files' sizes and times."""
    recorded = [
        line
        for record in package.parent.glob(f"{package.name}*.dist-info/RECORD")
        for line in record.read_bytes().splitlines()
        if line.startswith(f"{package.name}/".encode()) and b"/__pycache__/" not in line
    ]
    return _digest(sorted(recorded or _file_stamps(str(package))))


def files_fingerprint(files: Mapping[str, Path], extra: bytes = b"") -> str:
    """Identify files by their names in an image and their content, and ``extra``.

    Of a large file, only the size and both ends count. In a program they hold the build ID and the section headers.
    """

    def pieces() -> Iterator[bytes]:
        yield extra
        for name, path in sorted(files.items()):
            with path.open("rb") as file:
                size = os.fstat(file.fileno()).st_size
                yield os.fsencode(f"{name} {size}")
                yield file.read(_EDGE_BYTES)
                file.seek(max(file.tell(), size - _EDGE_BYTES))
                yield file.read()

    return _digest(pieces())


def _file_stamps(directory: str) -> Iterator[bytes]:
    with os.scandir(directory) as entries:
        for entry in entries:
            if entry.name == "__pycache__" or entry.name.startswith("."):
                continue
            if entry.is_dir():
                yield from _file_stamps(entry.path)
            elif entry.is_file():
                yield os.fsencode(f"{entry.name} {entry.stat().st_size} {entry.stat().st_mtime_ns}")


def _digest(pieces: Iterable[bytes]) -> str:
    return hashlib.sha256(b"\0".join(pieces)).hexdigest()[:12]
