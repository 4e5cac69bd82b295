"""Which folder a container runs a copy of, and how much the user wants copied back."""

import contextlib
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from sextant._tools.project.copy_back.folder import digest_of
from sextant._tools.project.copy_back.names import DATABASE_SUFFIXES, is_plain
from sextant._tools.project.errors import DevError

_MAX_DATABASES = 32


class Sources(msgspec.Struct, frozen=True):
    """Says that a container's ``path`` is a copy of ``folder``, which is relative to the project's.

    ``databases`` are the digests of those in the image, as the application may change them before any command runs.
    """

    path: str
    folder: str
    databases: dict[str, str] = {}


def copy_scope() -> str:
    if (scope := os.environ.get("SEXTANT_COPY_BACK", "").lower()) not in ("", "all", "partial", "none"):
        raise DevError("SEXTANT_COPY_BACK must be 'all', 'partial', 'none' or empty")
    return scope


def database_digests(folder: Path, snapshot: Mapping[Path, Sequence[int]]) -> dict[str, str]:
    """Return the digests of the SQLite databases that are still as in the ``snapshot`` of a build."""
    digests = {}
    for file in sorted(file for file in snapshot if file.suffix in DATABASE_SUFFIXES)[:_MAX_DATABASES]:
        with contextlib.suppress(OSError):  # without a digest, the file is never replaced
            name = str(file.relative_to(folder))
            digest = digest_of(file)
            if file.stat().st_mtime_ns == snapshot[file][0] and is_plain(name):
                digests[name] = digest
    return digests
