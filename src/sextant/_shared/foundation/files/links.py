"""Writing a file that a user names, when that name is a symbolic link."""

import contextlib
import os
from pathlib import Path


def followed(path: Path) -> Path:
    """Return the target of ``path`` if it is a symbolic link, which need not exist, and otherwise ``path``.

    An atomic write renames a new file to its name. Given a link, it would replace the link and leave the target stale.

    Raises:
        OSError: the link is a loop, or the system forbids following it, as Linux does for another user's in ``/tmp``.

    """
    if not path.is_symlink():
        return path
    with contextlib.suppress(FileNotFoundError):
        path.stat()  # ``realpath`` only reads links, so the system's rules for following them would not apply
    return Path(os.path.realpath(path))
