"""Moving a snapshot as one file, in the archive format of backups."""

import tarfile
from pathlib import Path
from typing import cast

from sextant.cluster.layout import Layout
from sextant.cluster.offsite.encryption import is_encrypted
from sextant.cluster.snapshots import catalog
from sextant.cluster.snapshots.copying import require_room
from sextant.cluster.supervision import archives, backups
from sextant.cluster.supervision.snapshot_lock import locked

_BLOCK_BYTES = 4096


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
                if (source / path).exists():
                    archives.add_tree(tar, source / path, path)


def import_snapshot(layout: Layout, name: str, archive: Path) -> None:
    """Make an exported snapshot or a backup the snapshot ``name``. The data directory need not have a cluster."""
    catalog.directory_of(layout, name)
    if is_encrypted(archive):
        raise catalog.SnapshotError(f"{archive} is encrypted: 'age --decrypt' it first, or use 'sextant restore'")
    with locked(layout), catalog.creating(layout, name) as target, archives.reading(archive) as (tar, manifest):
        require_room(target, _unpacked_bytes(tar), catalog.eviction_floor(layout, target))
        archives.extract(tar, target, archive)
        for path in catalog.LEFT_OUT:
            archives.require_inside(target, tarfile.TarInfo(path), archive)
            backups.delete_path(target / path)
        catalog.write_manifest(target, manifest)


def _unpacked_bytes(tar: tarfile.TarFile) -> int:
    """Return the disk usage of an archive's members, in whole blocks and without their holes."""
    blocks = 0
    for member in tar.getmembers():
        extents = cast("list[tuple[int, int]] | None", member.sparse) or [(0, member.size)]
        blocks += sum(length // _BLOCK_BYTES + 1 for _, length in extents)
    return blocks * _BLOCK_BYTES
