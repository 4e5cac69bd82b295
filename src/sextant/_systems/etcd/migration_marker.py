"""The file that marks an embedded store as migrated to etcd. See docs/format/machines.md."""

from pathlib import Path
from typing import Final, Literal

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import write_atomic

MARKER: Final = "migrated.json"


class _Marker(msgspec.Struct):
    version: Literal[1]
    target: str


def mark_migrated(directory: Path, target: str) -> None:
    write_atomic(directory / MARKER, msgspec.json.encode(_Marker(1, target)))


def migrated_to(directory: Path) -> str:
    """Return the URL of the etcd cluster that a store was migrated to, or "" if it was not."""
    try:
        return msgspec.json.decode((directory / MARKER).read_bytes(), type=_Marker).target
    except FileNotFoundError:
        return ""
    except msgspec.DecodeError as error:
        raise SextantError(f"{directory / MARKER} cannot be read: {error}") from error
