"""Creates the embedded store engine for a local data directory."""

from pathlib import Path

from sextant._shared.foundation.clock import Clock
from sextant._systems.etcd.disk.wal import FileOptions, SegmentLog
from sextant._systems.etcd.embedded import EmbeddedEngine, EngineOptions
from sextant._systems.etcd.migrations import migrate_directory


class FileLog(SegmentLog):
    """The log of a data directory. Opening it first converts any etcd or SQLite data found there.

    ``etcd_wal`` is where that etcd kept its WAL, if outside the data directory.
    """

    def __init__(self, directory: Path, options: FileOptions | None = None, *, etcd_wal: Path | None = None) -> None:
        super().__init__(directory, options)
        self._etcd_wal = etcd_wal

    def _open_files(self) -> None:
        migrate_directory(self._directory, self._etcd_wal)
        super()._open_files()


def local_engine(
    directory: Path,
    clock: Clock,
    options: EngineOptions | None = None,
    files: FileOptions | None = None,
    *,
    etcd_wal: Path | None = None,
) -> EmbeddedEngine:
    """Return an embedded store engine, not yet started, with its log in ``directory``, which is created if missing.

    ``options`` tunes the engine, and ``files`` the log's segment files, such as their durability.
    ``etcd_wal`` is the ``--wal-dir`` of an etcd whose data ``directory`` holds.
    """
    return EmbeddedEngine(FileLog(directory, files, etcd_wal=etcd_wal), clock, options, scratch=directory)
