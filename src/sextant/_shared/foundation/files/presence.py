"""Whether a file is there, for callers that must not take a file that they cannot reach for a missing one.

The methods of ``pathlib`` with these names return False for every error, such as a folder that may not be searched,
and its ``glob`` and ``rglob`` skip a folder that they cannot list.
"""

import contextlib
import errno
import stat
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.foundation.errors import ConfigError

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


def read_settings(file: Path) -> bytes | None:
    """Return the content of a settings file, or None if there is no such file.

    Raises:
        ConfigError: it cannot be read. A link that leads nowhere, be it the file or a folder above it, is no absence.

    """
    try:
        return file.read_bytes()
    except FileNotFoundError:
        cause = why_dangling(file)
        if cause is None:
            return None
    except OSError as error:
        cause = error.strerror
    raise ConfigError(f"cannot read configuration file {file}: {cause}")


def has_settings(file: Path) -> bool:
    """Return whether there is a settings file, for a caller that hands its path on. Raises as ``read_settings``."""
    return read_settings(file) is not None


def is_absent(file: Path) -> bool:
    """Return whether there is truly no settings file, for a caller that leaves any error to the file's reader."""
    try:
        return not has_settings(file)
    except ConfigError:
        return False


def why_dangling(path: Path) -> str | None:
    """Describe the link that leads nowhere, if ``path`` or a folder above it is one."""
    for place in (path, *path.parents):
        if place.is_symlink() and not exists(place):
            subject = "it" if place == path else place
            return f"{subject} is a link to {place.readlink()}, which does not exist"
    return None


def entries(folder: Path, pattern: str = "*") -> list[Path]:
    """Return what matches ``pattern`` directly in ``folder``, sorted. An absent folder has nothing.

    Raises:
        OSError: it cannot be listed.

    """
    return sorted(path for path in folder.iterdir() if path.match(pattern)) if is_dir(folder) else []


def glob(folder: Path, pattern: str) -> list[Path]:
    """Return what matches a ``pattern`` of several levels, sorted. Unlike ``walk``, it enters no other folder.

    Raises:
        OSError: a folder on the way cannot be listed or searched.

    """
    name, _, rest = pattern.partition("/")
    found = []
    if set(name).isdisjoint("*?["):
        found = [folder / name] if exists(folder / name) else []
    else:
        with contextlib.suppress(FileNotFoundError):  # it has just been removed
            found = entries(folder, name)
    return [path for parent in found for path in glob(parent, rest)] if rest else found


def walk(folder: Path) -> Iterator[Path]:
    """Yield everything below ``folder``, in no set order. As with ``rglob("*")``, links to folders are not entered.

    Raises:
        OSError: a folder cannot be listed. That goes for ``folder`` itself, also if it is absent.

    """
    for parent, folders, files in folder.walk(on_error=fail):
        for name in (*folders, *files):
            yield parent / name


def fail(error: OSError) -> None:
    """Make a walk raise for a folder that it cannot list."""
    raise error


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # the name has a NUL
        return None
    except OSError as error:
        if error.errno in _MISSING:
            return None
        raise
