"""Private files and durable writes.

Private means mode 0600 or 0700. Windows ignores modes, so there it means an access control list that names one user.
"""

import errno
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

if sys.platform == "win32":
    import threading

    from sextant._shared.foundation.platform.windows import acl

    _SEEKING: Final = threading.Lock()
    """Makes a seek and the read or write after it one step."""
elif sys.platform == "darwin":
    import fcntl

O_BINARY: Final[int] = getattr(os, "O_BINARY", 0)
"""Without it, a descriptor on Windows translates line ends and stops reading at Ctrl-Z."""
O_NOFOLLOW: Final[int] = getattr(os, "O_NOFOLLOW", 0)
O_NONBLOCK: Final[int] = getattr(os, "O_NONBLOCK", 0)
_GROUP_AND_OTHERS: Final = 0o077
_REPLACE_PAUSES: Final = (0.001, 0.01, 0.05, 0.1, 0.25, 0.5, 1.0)


def open_private(path: Path | str, flags: int) -> int:
    """Like ``os.open`` for binary data. A file that it creates is private from its first moment."""
    if sys.platform == "win32":
        return acl.open_file(Path(path), flags)
    return os.open(path, flags, 0o600)


def create(path: Path, mode: int) -> int:
    """Create a new file with ``mode``, whatever the umask, and open it for writing.

    On Windows, a file that is not to be private inherits the permissions of its directory.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | O_BINARY
    if sys.platform == "win32":
        return os.open(path, flags) if mode & _GROUP_AND_OTHERS else open_private(path, flags)
    descriptor = open_private(path, flags)
    try:
        os.fchmod(descriptor, mode)
    except OSError:
        os.close(descriptor)
        path.unlink()
        raise
    return descriptor


def make_private_dir(path: Path, *, parents: bool = False, exist_ok: bool = False) -> None:
    """Like ``Path.mkdir``. The new directory is private, with all that is later created in it; its parents are not."""
    if sys.platform == "win32":
        if parents:
            path.parent.mkdir(parents=True, exist_ok=True)
        try:
            acl.create_directory(path)
        except OSError:
            if not (exist_ok and path.is_dir()):
                raise
    else:
        path.mkdir(mode=0o700, parents=parents, exist_ok=exist_ok)


def restrict_to_owner(path: Path) -> None:
    """Make a file or an empty directory private."""
    if sys.platform == "win32":
        acl.restrict(path)
    else:
        path.chmod(0o700 if path.is_dir() else 0o600)


def is_private(path: Path) -> bool:
    """Whether only its owner and the machine's administrators have access to ``path``."""
    if sys.platform == "win32":
        return acl.is_private(path)
    return not path.stat().st_mode & _GROUP_AND_OTHERS


def sync(descriptor: int) -> None:
    """Make a file durable. On macOS, fsync(2) would leave it in the drive's cache."""
    if sys.platform == "darwin":
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):  # as on network file systems
                raise
        else:
            return
    os.fsync(descriptor)


def sync_dir(path: Path) -> None:
    """Make a directory's entries durable. On Windows that is left to the file system's journal."""
    if sys.platform != "win32":
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync(descriptor)
        finally:
            os.close(descriptor)


def replace(source: Path, target: Path) -> None:
    """Rename a closed file over another. Windows refuses that while either is open, so readers get two seconds."""
    if sys.platform == "win32":
        for seconds in _REPLACE_PAUSES:
            try:
                source.replace(target)
            except PermissionError:
                time.sleep(seconds)
            else:
                return
    source.replace(target)


def replace_open(source: Path, target: Path) -> None:
    """Rename a file over one that was opened with ``open_private``, and whose readers go on reading the old content.

    Windows needs two steps for that. After a crash between them, ``recover_replaced`` brings the old file back.
    """
    if sys.platform == "win32" and target.exists():
        aside = target.with_name(f"{target.name}.{os.urandom(4).hex()}.replaced")
        replace(target, aside)
        try:
            replace(source, target)
        except OSError:
            replace(aside, target)
            raise
        aside.unlink()
    else:
        source.replace(target)


def recover_replaced(directory: Path) -> None:
    """Undo or finish each ``replace_open`` in ``directory`` that a crash has interrupted."""
    for aside in directory.glob("*.????????.replaced"):
        target = aside.with_suffix("").with_suffix("")
        if target.exists():
            aside.unlink()
        else:
            aside.replace(target)


def pread(descriptor: int, size: int, offset: int) -> bytes:
    """Like ``os.pread``, but on Windows it moves the descriptor's position. So do ``pwrite`` and ``pwritev``."""
    if sys.platform == "win32":
        with _SEEKING:
            os.lseek(descriptor, offset, os.SEEK_SET)
            return os.read(descriptor, size)
    return os.pread(descriptor, size, offset)


def pwrite(descriptor: int, data: bytes, offset: int) -> int:
    if sys.platform == "win32":
        with _SEEKING:
            os.lseek(descriptor, offset, os.SEEK_SET)
            return os.write(descriptor, data)
    return os.pwrite(descriptor, data, offset)


def pwritev(descriptor: int, buffers: Sequence[bytes | bytearray | memoryview], offset: int) -> int:
    if sys.platform != "linux":
        return pwrite(descriptor, b"".join(buffers), offset)
    return os.pwritev(descriptor, buffers, offset)


def truncate(descriptor: int, size: int) -> None:
    """Like ``os.ftruncate``, for a file that other threads read with ``pread``. On Windows it seeks too."""
    if sys.platform == "win32":
        with _SEEKING:
            os.ftruncate(descriptor, size)
    else:
        os.ftruncate(descriptor, size)
