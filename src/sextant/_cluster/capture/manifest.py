"""The manifest, which begins an archive and describes a snapshot."""

from pathlib import Path

import msgspec

from sextant._cluster.capture.errors import BackupError

VERSION = 1
WITHDRAWING_VERSION = 2
"""The version of an archive whose index may withdraw members. A reader that ignored the index would restore those."""
MANIFEST = "run/archive.json"
ORIGIN = "comment"
"""The pax header that records the source data directory. Other tar programs ignore it."""


class _Versioned(msgspec.Struct):
    version: int


class Manifest(msgspec.Struct, frozen=True):
    """What an archive or a snapshot holds. The defaults describe a backup."""

    version: int = VERSION
    created: float = 0.0
    origin: str = ""
    """The data directory that was saved."""
    has_volumes: bool = True
    has_images: bool = False
    containers: dict[str, str] = {}
    """The CRI state of each container on the machine, by id."""
    has_index: bool = False


def parse_manifest(data: bytes, source: Path) -> Manifest:
    """Decode the manifest of ``source``. Raises ``BackupError`` if it is damaged or of a later version."""
    try:
        if (version := msgspec.json.decode(data, type=_Versioned).version) > WITHDRAWING_VERSION:
            known = f"this release reads up to {WITHDRAWING_VERSION}"
            raise BackupError(f"{source} has format {version}, and {known}: upgrade it")
        return msgspec.json.decode(data, type=Manifest)
    except (ValueError, RecursionError) as error:
        raise BackupError(f"{source}: {MANIFEST} is damaged: {error}") from error
