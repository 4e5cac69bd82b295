"""Telling the user of volumes that a backup could not take at one moment, and of what it lacks."""

import os
from collections.abc import Iterable
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files.atomic import write_atomic, write_if_changed
from sextant._shared.foundation.reporting import report_warning


def warn_of_inconsistent(volumes: list[str]) -> None:
    for volume in volumes:
        report_warning(f"{volume} was written to from outside its pods: its saved files may not fit together")


def warn_of_omitted(omitted: Iterable[str], subject: str = "the backup") -> None:
    for what in omitted:
        report_warning(f"{subject} lacks {what}")


def note_inconsistent(layout: Layout, volumes: list[str], lacking: Iterable[str] = ()) -> None:
    """Keep the latest backup's flaws for ``status``. The last archive without any does not expire."""
    flaws = [f"the last backup lacks {what}" for what in lacking]
    if volumes:
        text = f"in the last backup, the files of {', '.join(volumes)} may not fit together"
        flaws.append(f"{text}: stop the program that writes there from outside the pods")
    if flaws:
        write_atomic(_note(layout), os.fsencode("; ".join(flaws)))
    elif _note(layout).exists():
        _note(layout).unlink()


def note_omitted(layout: Layout, omitted: list[str]) -> None:
    """Keep what the latest backup has left out, for ``status``. A full disk does not fail the backup for that."""
    try:
        if omitted:
            write_if_changed(_omissions(layout), os.fsencode(f"the last backup lacks {'; '.join(omitted)}"))
        elif _omissions(layout).exists():
            _omissions(layout).unlink()
    except OSError as error:
        report_warning(f"'sextant status' will not say what the backup lacks: {error}")


def noted_inconsistency(layout: Layout) -> str:
    return _read(_note(layout))


def noted_omissions(layout: Layout) -> str:
    return _read(_omissions(layout))


def _read(note: Path) -> str:
    try:
        return note.read_text(errors="replace")
    except FileNotFoundError:
        return ""


def _note(layout: Layout) -> Path:
    return layout.run / "last-backup-warning"


def _omissions(layout: Layout) -> Path:
    return layout.run / "last-backup-omissions"
