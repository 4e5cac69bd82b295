"""Notices that an API server ended without archiving its last changes, as after a kill or a power loss.

A marker file exists from before a server's first write until its last record is archived. A server that finds one
knows that records may be missing since shortly before the newest one, but not since before the marker was made.
"""

import logging
import os
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Gap
from sextant._systems.kubernetes.apiserver.history.archive import Archive, ArchiveError, Query

_SUFFIX: Final = ".open"
_OVERTAKING_SECONDS: Final = 60.0
"""By how much another server's record may be newer than one of this server's that still waited."""

_log = logging.getLogger("sextant.apiserver")


def mark_open(archive: Archive, now: float) -> Gap | None:
    """Make the marker. If it is there already, return the period from which the previous run may have lost records."""
    marker = archive.path.with_suffix(_SUFFIX)
    try:
        if marker.exists():
            made = marker.stat().st_mtime
            start = max(made, _newest_time(archive) - _OVERTAKING_SECONDS)
            period = (meta.rfc3339_micro(min(start, now)), meta.rfc3339_micro(now))
            reason = marker.read_text(errors="replace")
            os.truncate(marker, 0)
            os.utime(marker, (made, made))
            return Gap(*period, reason or "the API server ended before it could archive its last changes")
        make_dir(marker.parent)
        write_atomic(marker, b"")
    except OSError as error:
        _log.warning("if this server is killed, the history will not show a gap: %s", error)
    return None


def mark_suspended(directory: Path, reason: str) -> None:
    """Make the marker for a server that runs without its history, so that the next one adds a gap."""
    marker = directory / f"history{_SUFFIX}"
    try:
        if not marker.exists():
            make_dir(directory)
            write_atomic(marker, reason)
    except OSError as error:
        _log.warning("the history will not show a gap for this run: %s", error)


def mark_closed(archive: Archive) -> None:
    try:
        archive.path.with_suffix(_SUFFIX).unlink(missing_ok=True)
    except OSError as error:
        _log.warning("the history will show a gap at this stop, although it is complete: %s", error)


def _newest_time(archive: Archive) -> float:
    try:
        rows = archive.page(Query(categories=("change", "automatic", "event")), None, 1)
    except ArchiveError:  # the gap then covers the whole run, and storing it reports the error
        return 0
    return rows[0].time if rows else 0
