"""Creates the embedded store engine for a local data directory."""

from importlib import import_module
from pathlib import Path

from sextant.foundation import _presence
from sextant.foundation.clock import Clock
from sextant.store._etcd_guard import keep_etcd_out
from sextant.store.disk.segment import OLDER_STORE
from sextant.store.disk.wal import FileOptions, SegmentLog
from sextant.store.embedded import EmbeddedEngine, EngineOptions
from sextant.store.snapshot import ETCD_MEMBER


class FileLog(SegmentLog):
    """The log of a data directory. Opening it first converts any etcd or SQLite data found there.

    ``etcd_wal`` is where that etcd kept its WAL, if outside the data directory.
    """

    def __init__(self, directory: Path, options: FileOptions | None = None, *, etcd_wal: Path | None = None) -> None:
        super().__init__(directory, options)
        self._etcd_wal = etcd_wal

    def _open_files(self) -> None:
        # the converters are loaded only by the one start that needs them
        if _presence.exists(self._directory / ETCD_MEMBER):
            import_module("sextant.store.etcd_directory").adopt(self._directory, self._etcd_wal)
        keep_etcd_out(self._directory)
        if _presence.exists(self._directory / OLDER_STORE):
            import_module("sextant.store.disk.sqlite_upgrade").upgrade_sqlite(self._directory / OLDER_STORE)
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
