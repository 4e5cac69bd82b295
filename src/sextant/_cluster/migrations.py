"""The ordered steps that a supervisor takes when it opens a data directory. See docs/format/migrations.md.

All of them run at every start, since a restore or a rollback can bring an old form back. Each looks for its own
evidence, may be interrupted and repeated, and writes only what the previous release reads.
"""

import contextlib
import errno
import logging
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

from sextant._cluster.defaults.config_files import digest_of, marked
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, save_settings
from sextant._cluster.site_folder.held import hold_marker
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.files.inventory import FILE_NAME

VERSION: Final = 1
"""The format of the data directory. It rises only with a step after which the previous release must not open it."""
_UNMARKED_DEFAULTS: Final = frozenset({"bf7eabb0fc9f4743", "5666c0542be01d5e", "428891127971862b", "55a878b4758cc9b7"})
"""The digests of the default files that releases wrote without a marker."""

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


def _mark_default_files(layout: Layout) -> None:
    """Mark the unedited configuration files of the first releases, so that they follow today's defaults."""
    for name in ("telemetry.yaml", "metrics.yaml", "metrics/cluster-alerts.yaml"):
        path = layout.root / name
        try:
            text = path.read_bytes().decode(errors="replace")
        except OSError:  # it is absent, or its system says why it cannot be read
            continue
        if digest_of(text, path.parent) in _UNMARKED_DEFAULTS:
            with _tolerating_full_disk(path):
                write_atomic(path, marked(text, path.parent).encode(), mode=0o600)


def _save_host_paths(layout: Layout) -> None:
    """Save the ``host_paths`` that loading derives from old settings, so that they no longer follow the host."""
    if (settings := load_settings(layout)) and b'"host_paths"' not in layout.cluster_file.read_bytes():
        with _tolerating_full_disk(layout.cluster_file):
            save_settings(layout, settings)


STEPS: Final[tuple[Callable[[Layout], None], ...]] = (_hold_earlier_folders, _mark_default_files, _save_host_paths)


def migrate_data_directory(layout: Layout) -> None:
    """Take the steps, and stamp the directory.

    Raises:
        SextantError: a later release has given it a format that this one does not know.

    """
    stamp = layout.format_file
    version = _read_version(stamp.read_bytes(), str(stamp)) if presence.exists(stamp) else 0
    if version > VERSION:
        raise SextantError(
            f"{layout.root} has format version {version}, and this release knows version {VERSION}: "
            "install the release that last ran it, or restore a backup into another data directory"
        )
    for step in STEPS:
        step(layout)
    if version < VERSION:
        with _tolerating_full_disk(stamp):
            write_atomic(stamp, msgspec.json.encode(_Stamp(VERSION)))


@contextlib.contextmanager
def _tolerating_full_disk(file: Path) -> Iterator[None]:
    """Only log a write that lacks room, since a cluster must start on a full disk. The next start repeats it."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        logger.warning("%s is not migrated: %s", file, error)


def _read_version(content: bytes, file: str) -> int:
    try:
        return msgspec.json.decode(content, type=_Stamp).version
    except msgspec.DecodeError as error:
        raise SextantError(f"{file} is damaged ({error}): delete it, unless a later release has run here") from error
