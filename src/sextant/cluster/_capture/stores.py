"""Telling the embedded store's files from others, and checking that a copy of them opens."""

import contextlib
from pathlib import Path, PurePath

from sextant.cluster._capture.errors import BackupError
from sextant.cluster._keys.encrypted_objects import encrypted_among
from sextant.store.disk.segment import OLDER_STORE
from sextant.store.disk.wal import FileOptions
from sextant.store.engine import KeyValue, StoreError
from sextant.store.errors import DiskFullError
from sextant.store.local import FileLog
from sextant.store.mvcc import HistoryLimits
from sextant.store.recovery import boot

_READ_AT_START = ("[0-9]*.log", "mark", f"{OLDER_STORE}*")


def is_read_at_start(name: str) -> bool:
    """Whether the store reads the file of this name in its directory."""
    return any(map(PurePath(name).match, _READ_AT_START))


def require_sound(copy: Path, subject: str) -> list[KeyValue]:
    """Read every row of the store in ``copy``, which that changes, and return the objects that are encrypted.

    Raises ``BackupError``, naming ``subject``.
    """
    try:
        with contextlib.closing(FileLog(copy, FileOptions(allow_network_file_system=True))) as log:
            return encrypted_among(boot(log, HistoryLimits())[0].current.values())
    except DiskFullError as error:
        raise BackupError(f"{subject} cannot be checked: {error}") from error
    except StoreError as error:
        raise BackupError(f"{subject} is damaged: {str(error).replace(str(copy), 'store')}") from error
