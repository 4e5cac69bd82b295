"""Making sure that the disks of a data directory are there, from the start of a capture or restore to its end."""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from sextant._cluster import stores
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.tar_trees import IN_VOLUMES
from sextant._cluster.layout import Layout
from sextant._shared.foundation.files.fstab import unmounted_disk
from sextant._shared.foundation.files.inventory import Missing, is_broken_link, is_empty


def volume_places(layout: Layout) -> list[Path]:
    """Return the nodes' directories of volumes, and the entries of those."""
    folders = [inventory.root / "volumes" for inventory in stores.volume_inventories(layout)]
    return [*folders, *(volume for folder in folders for volume in folder.glob("*"))]


def require_present(layout: Layout, paths: Sequence[str]) -> None:
    """Raise if the store or any of the relative ``paths`` was made and is missing, or is a link that leads nowhere."""
    for missing in _missing(layout, paths):
        raise BackupError(stores.describe(layout, missing))
    require_targets([layout.further_nodes, *_places(layout, paths)])


def require_mounted(layout: Layout, paths: Sequence[str]) -> None:
    """Raise if something is missing because its disk is. What was merely deleted may be restored."""
    for missing in _missing(layout, paths):
        links = filter(Path.is_symlink, (missing.path, missing.path.parent))
        if unmounted_disk(missing.path) or any(link.is_dir() and is_empty(link) for link in links):
            raise BackupError(stores.describe(layout, missing))


def require_targets(places: Iterable[Path]) -> None:
    for link in filter(is_broken_link, places):
        raise BackupError(f"{link} is a link to {os.path.realpath(link)}, which is missing: mount its disk")


def _missing(layout: Layout, paths: Sequence[str]) -> list[Missing]:
    places = [layout.root / name for name in ("store", *paths)]
    return [
        missing
        for missing in (*stores.missing_stores(layout), *stores.missing_volumes(layout))
        if any(missing.path.is_relative_to(place) or place.is_relative_to(missing.path) for place in places)
    ]


def _places(layout: Layout, paths: Sequence[str]) -> list[Path]:
    volumes = (volume for name in paths if IN_VOLUMES.match(name) for volume in (layout.root / name).glob("*"))
    return [layout.store, *map(layout.root.joinpath, paths), *volumes]


class DiskWatch:
    """Remembers the linked and mounted directories among the relative ``paths`` and their volumes."""

    def __init__(self, layout: Layout, paths: Sequence[str]) -> None:
        disks = (path for path in _places(layout, paths) if path.is_symlink() or path.is_mount())
        self._seen = {disk.resolve(): disk.stat() for disk in disks if disk.is_dir()}

    def require_same(self) -> None:
        for disk, status in self._seen.items():
            if not (disk.exists() and os.path.samestat(disk.stat(), status)):
                raise BackupError(f"the disk of {disk} has gone meanwhile: mount it, and try again")
