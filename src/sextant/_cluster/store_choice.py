"""Startup checks that prevent using the wrong store before or after a migration from the embedded store to etcd."""

import shlex
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._systems.etcd.migration_marker import MARKER, migrated_to


def require_current_store(layout: Layout, store: str) -> None:
    """Raise if the embedded store would be used (``store`` is "") although it was migrated to etcd."""
    if not store and (target := migrated_to(layout.store)):
        raise SextantError(
            f"the store in {layout.store} was migrated: add --store {shlex.quote(target)}, or delete "
            f"{layout.store / MARKER} to go back to the state before the migration"
        )


def require_usable_store(layout: Layout, store: str) -> None:
    """Check that ``sextant up`` may use ``store``: an ``etcd://`` URL, or "" for the embedded store.

    Raise if the embedded store is selected after it was migrated to etcd, if etcd is selected before that migration, or
    if etcd's TLS files are missing.
    """
    require_current_store(layout, store)
    if not store:
        return
    from sextant._systems.etcd.disk.wal import holds_store
    from sextant._systems.etcd.factory import cluster_at

    if holds_store(layout.store) and not migrated_to(layout.store):
        migrate = shlex.join(["sextant", "store", "migrate", str(layout.store), store])
        raise SextantError(f"the cluster's objects are in the embedded store: move them first with {migrate}")
    config = cluster_at(store)
    for file in map(Path, filter(None, (config.ca_file, config.cert_file, config.key_file))):
        if not (file.is_absolute() and file.is_file()):
            raise SextantError(f"--store: {file} is not the absolute path of a file")
