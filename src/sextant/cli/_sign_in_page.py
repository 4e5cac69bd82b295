"""A private page that redirects to a sign-in link, which other users could read on a browser's command line."""

import contextlib
import html
import os
import tempfile
from pathlib import Path

_PREFIX = "sextant-sign-in-"
_KEEP_SECONDS = 600
"""Longer than a link works. The command may end before the browser has read the page, so a later one deletes it."""


def write_sign_in_page(link: str) -> Path:
    """Write a page that only this user can read, and delete the expired ones."""
    descriptor, name = tempfile.mkstemp(".html", _PREFIX, _directory())
    target = html.escape(link)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(f'<!doctype html><meta http-equiv="refresh" content="0;url={target}">')
        file.write(f'<a href="{target}">Open the console</a>')
    page = Path(name)
    own = page.stat()
    for other in page.parent.glob(f"{_PREFIX}*.html"):
        with contextlib.suppress(FileNotFoundError):  # another command was quicker
            status = other.lstat()
            if status.st_uid == own.st_uid and status.st_mtime < own.st_mtime - _KEEP_SECONDS:
                other.unlink()
    return page


def _directory() -> Path | None:
    """Return the folder of a browser that is a snap, which has a /tmp of its own; else None, for the usual one."""
    folders = (Path.home() / "snap" / browser / "common" for browser in ("firefox", "chromium"))
    return next(filter(Path.is_dir, folders), None)
