"""``not-backed-up.yaml``: the paths that the user does not expect in a backup."""

import posixpath
from collections.abc import Iterable
from pathlib import PurePosixPath
from typing import Annotated

import msgspec

from sextant._cluster.keys.essentials import NOT_BACKED_UP
from sextant._cluster.layout import Layout
from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._shared.foundation.reporting import report_warning


class _File(msgspec.Struct, forbid_unknown_fields=True):
    paths: list[Annotated[str, msgspec.Meta(pattern="^([^/]+:)?/")]] = []
    """Absolute paths, or ``SERVER:/PATH`` for NFS."""


def accepted_paths(layout: Layout) -> list[str]:
    """Return the file's paths. An invalid file accepts none, and does not keep a backup from being written."""
    file = layout.root / NOT_BACKED_UP
    try:
        return msgspec.convert(read_mapping(file, missing_ok=True), _File).paths
    except (ConfigError, msgspec.ValidationError) as error:
        report_warning(f"{NOT_BACKED_UP} is ignored: {error}")
        return []


def is_within(path: str, folders: Iterable[str]) -> bool:
    """Whether ``path`` is one of the ``folders``, or lies in one."""
    return any(map(PurePosixPath(posixpath.normpath(path)).is_relative_to, folders))
