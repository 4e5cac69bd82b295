"""The ordered steps that the store takes when it opens a directory. See docs/format/migrations.md.

Each step looks for the files that it converts, and may be interrupted and repeated. The converters are imported only
by the one start that needs them.
"""

from importlib import import_module
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._systems.etcd.disk.segment import OLDER_STORE
from sextant._systems.etcd.etcd_guard import keep_etcd_out
from sextant._systems.etcd.snapshot import ETCD_MEMBER


def migrate_directory(directory: Path, etcd_wal: Path | None) -> None:
    """Leave the directory's data in log segments. ``etcd_wal`` is where an etcd kept its WAL, if outside."""
    _import_etcd(directory, etcd_wal)
    keep_etcd_out(directory)
    _convert_sqlite(directory)


def _import_etcd(directory: Path, wal: Path | None) -> None:
    if presence.exists(directory / ETCD_MEMBER):
        import_module("sextant._systems.etcd.etcd_directory").adopt(directory, wal)


def _convert_sqlite(directory: Path) -> None:
    if presence.exists(directory / OLDER_STORE):
        import_module("sextant._systems.etcd.disk.sqlite_upgrade").upgrade_sqlite(directory / OLDER_STORE)
