"""The ordered steps that a supervisor takes when it opens a data directory. See docs/format/migrations.md.

All of them run at every start, since a restore or a rollback can bring an old form back. Each looks for its own
evidence, may be interrupted and repeated, and writes only what the previous release reads.
"""

import logging
from collections.abc import Callable
from typing import Final

import msgspec

from sextant.cluster.layout import Layout
from sextant.cluster.site_folder._held import hold_marker
from sextant.foundation import _presence
from sextant.foundation._inventory import FILE_NAME
from sextant.foundation.errors import SextantError
from sextant.foundation.files import write_atomic

VERSION: Final = 1
"""The format of the data directory. It rises only with a step after which the previous release must not open it."""

logger = logging.getLogger("sextant.supervisor")


class _Stamp(msgspec.Struct):
    version: int


def _hold_earlier_folders(layout: Layout) -> None:
    """Keep ``manifests/`` and ``images/`` out of a cluster that has only run on 0.1.0, which ignored them."""
    has_run = any((layout.logs / name).exists() for name in ("control-plane.log", "node.log"))
    has_followed_folders = any(layout.run.glob("code-*.lock"))  # every supervisor since 0.2.0 leaves one
    if has_run and not has_followed_folders and not (layout.run / FILE_NAME).exists():
        for name in ("manifests", "images"):
            if any((layout.root / name).glob("*")):
                write_atomic(hold_marker(layout, name), b"")


STEPS: Final[tuple[Callable[[Layout], None], ...]] = (_hold_earlier_folders,)


def migrate_data_directory(layout: Layout) -> None:
    """Take the steps, and stamp the directory.

    Raises:
        SextantError: a later release has given it a format that this one does not know.

    """
    stamp = layout.run / "format.json"
    version = _read_version(stamp.read_bytes(), str(stamp)) if _presence.exists(stamp) else 0
    if version > VERSION:
        raise SextantError(
            f"{layout.root} has format version {version}, and this release knows version {VERSION}: "
            "install the release that last ran it, or restore a backup into another data directory"
        )
    for step in STEPS:
        step(layout)
    if version < VERSION:
        try:
            write_atomic(stamp, msgspec.json.encode(_Stamp(VERSION)))
        except OSError as error:  # a full disk does not keep a cluster from starting
            logger.warning("%s cannot be written: %s", stamp, error)


def _read_version(content: bytes, file: str) -> int:
    try:
        return msgspec.json.decode(content, type=_Stamp).version
    except msgspec.DecodeError as error:
        raise SextantError(f"{file} is damaged ({error}): delete it, unless a later release has run here") from error
