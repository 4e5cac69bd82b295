"""A private page that redirects to a sign-in link, which other users could read on a browser's command line."""

import contextlib
import html
import os
import tempfile
from pathlib import Path

from sextant._shared.foundation.platform.files import open_private

_PREFIX = "sextant-sign-in-"
_KEEP_SECONDS = 600
"""Longer than a link works. The command may end before the browser has read the page, so a later one deletes it."""


def write_sign_in_page(link: str) -> Path:
    """Write a page that only this user can read, and delete the expired ones."""
    page = Path(_directory() or tempfile.gettempdir(), f"{_PREFIX}{os.urandom(8).hex()}.html").absolute()
    descriptor = open_private(page, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    target = html.escape(link)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(f'<!doctype html><meta http-equiv="refresh" content="0;url={target}">')
        file.write(f'<a href="{target}">Open the console</a>')
    own = page.stat()
    for other in page.parent.glob(f"{_PREFIX}*.html"):
        with contextlib.suppress(FileNotFoundError, PermissionError):  # another command was quicker, or it is in use
            status = other.lstat()
            if status.st_uid == own.st_uid and status.st_mtime < own.st_mtime - _KEEP_SECONDS:
                other.unlink()
    return page


def _directory() -> Path | None:
    """Return the folder of a browser that is a snap, which has a /tmp of its own; else None, for the usual one."""
    folders = (Path.home() / "snap" / browser / "common" for browser in ("firefox", "chromium"))
    return next(filter(Path.is_dir, folders), None)
