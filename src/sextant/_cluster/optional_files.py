"""What a mistake in one of the data directory's files does to a start.

* A file that protects something, such as ``encryption.yaml``, stops the start: see ``supervision.preflight``.
* The file of a system that Kubernetes does not need ends only that system, which is then missing.
* Any other file is ignored. Its reader leaves a note in ``run/ignored``, for ``up``, ``status`` and the alert.
* A sandboxed system that goes on with an earlier file leaves that note in its scratch directory.
"""

import contextlib
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.files.atomic import write_if_changed

_NOTES = "ignored"
_NOTE_BYTES = 4096

logger = logging.getLogger("sextant.cluster")


@contextlib.contextmanager
def ignored_if_invalid(layout: Layout, name: str, consequence: str) -> Iterator[None]:
    """Turn a ``ConfigError`` of the block, which reads the file ``name``, into a log line and a note."""
    note = layout.run / _NOTES / name
    try:
        yield
    except ConfigError as error:
        text = f"{name} is ignored, and {consequence}: {one_sentence(error)}"
        logger.error("%s", text)  # noqa: TRY400 - no bug
        try:
            note.parent.mkdir(mode=0o700, exist_ok=True)
            write_if_changed(note, text.encode(errors="replace"))
        except OSError as failure:
            logger.warning("that is not noted for 'sextant status': %s", failure)
    else:
        note.unlink(missing_ok=True)


def ignored_files(layout: Layout) -> dict[str, str]:
    """Return a sentence on each file that the running systems ignore, by its name."""
    notes = {}
    for note in sorted((layout.run / _NOTES).glob("[!.]*")):
        with contextlib.suppress(FileNotFoundError):
            notes[note.name] = note.read_text(errors="replace")
    for scratch in sorted(layout.run.glob("scratch/*")):
        if refusal := read_sandboxed_note(refusal_note(layout, scratch.name)):
            notes[f"{scratch.name}.yaml"] = refusal
    return notes


def refusal_note(layout: Layout, system: str) -> Path:
    """Return the file in which a system says why it does not use its configuration file."""
    return layout.run / "scratch" / system / "refused"


def read_sandboxed_note(note: Path) -> str:
    """Return a note's text, or "" if there is none. A link or a pipe that a system has put in its place is no note."""
    try:
        descriptor = os.open(note, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            return os.pread(descriptor, _NOTE_BYTES, 0).decode(errors="replace")
        finally:
            os.close(descriptor)
    except OSError:
        return ""


def forget_ignored_files(layout: Layout) -> None:
    for name in ignored_files(layout):
        (layout.run / _NOTES / name).unlink(missing_ok=True)
        refusal_note(layout, name.removesuffix(".yaml")).unlink(missing_ok=True)
