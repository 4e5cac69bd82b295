"""Whether a file is there, for callers that must not take a file that they cannot reach for a missing one.

The methods of ``pathlib`` with these names return False for every error, such as a folder that may not be searched.
"""

import errno
import stat
from pathlib import Path

_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EINVAL)
"""Windows gives the last one for a name that no file can have."""


def exists(path: Path) -> bool:
    """Return whether anything is at ``path``, or raise ``OSError`` if that cannot be told."""
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a regular file is at ``path``, or raise ``OSError`` if that cannot be told."""
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether a directory is at ``path``, or raise ``OSError`` if that cannot be told."""
    return stat.S_ISDIR(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # the name has a NUL
        return None
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise
