"""Telling the embedded store's files from others, and checking that a copy of them opens."""

import contextlib
from dataclasses import dataclass, field
from pathlib import Path, PurePath

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.left_out_folders import WRITER_KEYS
from sextant._cluster.capture.left_out_volumes import VOLUME_KEYS
from sextant._cluster.keys.encrypted_objects import encrypted_among
from sextant._systems.etcd.disk.segment import OLDER_STORE
from sextant._systems.etcd.disk.wal import FileOptions
from sextant._systems.etcd.engine import KeyValue, StoreError
from sextant._systems.etcd.errors import DiskFullError
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._systems.etcd.recovery import boot

_READ_AT_START = ("[0-9]*.log", "mark", f"{OLDER_STORE}*")


@dataclass(frozen=True, slots=True)
class Needs:
    """The objects that are of no use by themselves: the encrypted ones need keys, and PersistentVolumes their data."""

    encrypted: list[KeyValue] = field(default_factory=list)
    volumes: list[KeyValue] = field(default_factory=list)
    writers: list[KeyValue] = field(default_factory=list)
    """The pods, workloads and records of Docker's engine, which may keep data in host folders."""


def is_read_at_start(name: str) -> bool:
    """Whether the store reads the file of this name in its directory."""
    return any(map(PurePath(name).match, _READ_AT_START))


def require_sound(copy: Path, subject: str) -> Needs:
    """Read every row of the store in ``copy``, which that changes, and return what its objects need.

    Raises ``BackupError``, naming ``subject``.
    """
    try:
        with contextlib.closing(FileLog(copy, FileOptions(allow_network_file_system=True))) as log:
            pairs = boot(log, HistoryLimits())[0].current.values()
            volumes = [pair for pair in pairs if pair.key.startswith(VOLUME_KEYS)]
            writers = [pair for pair in pairs if pair.key.startswith(WRITER_KEYS)]
            return Needs(encrypted_among(pairs), volumes, writers)
    except DiskFullError as error:
        raise BackupError(f"{subject} cannot be checked: {error}") from error
    except StoreError as error:
        raise BackupError(f"{subject} is damaged: {str(error).replace(str(copy), 'store')}") from error
