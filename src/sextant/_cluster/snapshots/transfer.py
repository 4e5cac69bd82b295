"""Moving a snapshot as one file, in the archive format of backups."""

from pathlib import Path

from sextant._cluster.capture.boundary import Boundary
from sextant._cluster.capture.copying import require_room
from sextant._cluster.capture.preconditions import unpacked_bytes
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots import catalog
from sextant._cluster.supervision import archives, backups
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._shared.foundation.files import presence

_NOT_EXPORTED = ("backup.yaml", "outbound.json")
"""They may hold this machine's keys for S3 and its proxy's password."""


def export_snapshot(layout: Layout, name: str, archive: Path) -> None:
    """Write the snapshot ``name`` to ``archive``, atomically. Only its owner can read it."""
    catalog.existing(layout, name)
    with locked(layout):
        source = catalog.existing(layout, name)
        manifest = catalog.read_manifest(source)
        with (
            archives.replacing(archive) as file,
            archives.writing(file, manifest, compress=archives.is_compressed(archive)) as tar,
        ):
            for path in catalog.paths_of(Layout(source), manifest):
                if path not in _NOT_EXPORTED and presence.exists(source / path):
                    archives.add_tree(tar, source / path, path)


def import_snapshot(layout: Layout, name: str, archive: Path) -> None:
    """Make an exported snapshot or a backup the snapshot ``name``. The data directory need not have a cluster."""
    catalog.directory_of(layout, name)
    with locked(layout), catalog.creating(layout, name) as target, archives.reading(archive) as checked:
        require_room(target, sum(map(unpacked_bytes, checked.entries())), catalog.eviction_floor(layout, target))
        if checked.manifest.origin != str(layout.root):
            checked.drop_linked_volumes()
        archives.extract(checked, target)
        for path in catalog.LEFT_OUT:
            Boundary(target, archive).resolve_folder(path)
            backups.delete_path(target / path)
        catalog.write_manifest(target, checked.manifest)
