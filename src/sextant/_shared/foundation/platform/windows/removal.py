"""Deletes directory trees on Windows, which has no descriptors of directories.

As a script it deletes a directory once its standard input ends, so it imports only the standard library.
"""

import os
import stat
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

assert sys.platform == "win32" or not TYPE_CHECKING

_NAME_SURROGATE = 0x20000000
"""The bit of a reparse tag that marks symbolic links, junctions and mounted volumes."""
_PAUSES = (0, 0.05, 0.2, 0.75, 2, 2)


def remove_tree(top: Path) -> None:
    """Delete a directory with its read-only files, and follow no link. The first error is raised at the end."""
    errors = []
    pending = [(_without_length_limit(top), False)]
    while pending:
        path, is_emptied = pending.pop()
        try:
            status = path.lstat()
            if status.st_reparse_tag & _NAME_SURROGATE:
                path.unlink()
                continue
            if not status.st_mode & stat.S_IWRITE:
                path.chmod(stat.S_IWRITE)
            if is_emptied:
                path.rmdir()
            elif stat.S_ISDIR(status.st_mode):
                pending.append((path, True))
                pending.extend((entry, False) for entry in path.iterdir())
            else:
                path.unlink()
        except OSError as error:
            errors.append(error)
    if errors:
        raise errors[0]


def _without_length_limit(path: Path) -> Path:
    """Return a path on a drive in the form that may exceed 260 characters."""
    absolute = os.path.normpath(path.absolute())
    return Path(absolute if absolute.startswith("\\\\") else "\\\\?\\" + absolute)


def _remove_when_closed(directory: Path) -> None:
    """Try for five seconds: an open file cannot be deleted, and killed processes take a moment to close theirs."""
    reason = ""
    for seconds in _PAUSES:
        time.sleep(seconds)
        try:
            remove_tree(directory)
        except OSError as error:
            reason = str(error)
        if not os.path.lexists(directory):
            return
    sys.exit(f"warning: {directory} is not removed: {reason}")


if __name__ == "__main__":
    sys.stdin.buffer.readline()
    _remove_when_closed(Path(sys.argv[1]))
