"""Giving up a missing store, volume, key or disk on purpose."""

from pathlib import Path

from sextant._cluster import stores as stores_module
from sextant._cluster.capture import last_backup
from sextant._cluster.invocation import to_type
from sextant._cluster.keys import essentials
from sextant._cluster.layout import Layout
from sextant._cluster.new_directory import is_blank
from sextant._cluster.offsite.retention import end_series
from sextant._cluster.settings import supervisor_pid
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.files.inventory import Inventory, InventoryError, is_broken_link
from sextant._shared.foundation.reporting import report_warning

_IN_SCHEDULED_BACKUPS = ("store", "pki", "node", "nodes", "mesh", "registry")


def accept_loss(layout: Layout, path: Path) -> list[str]:
    """Go on without whatever is missing at ``path``, and return what follows from that. Raises as ``give_up`` does."""
    for loss in essentials.losses(layout):
        if layout.root / loss.name == path and essentials.can_be_replaced(loss):
            if supervisor_pid(layout) is not None:
                raise InventoryError(f"the cluster runs: stop it with '{to_type('down', layout=layout)}' first")
            _keep_archives(layout)
            aside = essentials.set_aside(layout, loss.essential)
            return [f"the next start makes {loss.essential.what} anew; the remaining files are in {aside}"]
    outcomes = []
    if last_backup.is_missed(layout, path):
        _keep_archives(layout)
        last_backup.give_up(layout, path)
        outcomes.append(f"backups go on without what was in {path}")
    if not outcomes or path in [missing.path for missing in stores_module.missing_volumes(layout)]:
        outcomes += [f"{directory} starts empty" for directory in give_up(layout, path)]
    return outcomes


def give_up(layout: Layout, path: Path) -> list[Path]:
    """Put an empty directory at the missing ``path``, and at the volumes that were in it. Return them.

    Raises:
        InventoryError: ``path`` is no missing store, volume or data directory.

    """
    if path == layout.root and is_blank(path):
        make_dir(layout.store)
        return [path]
    stores = {missing.path: missing for missing in stores_module.missing_stores(layout)}
    if path == layout.etcd and path in stores:  # a member that has lost its log must not vote again
        raise InventoryError(stores_module.describe(layout, stores[path]))
    if path in stores or (path.parent == layout.root and is_broken_link(path)):
        _give_up_store(layout, path)
        return [path]
    missing = [missing.path for missing in stores_module.missing_volumes(layout)]
    for inventory in stores_module.volume_inventories(layout):
        volumes = inventory.root / "volumes"
        # on a replaced machine, only the PersistentVolume knows of it
        is_unrecorded = path.parent == volumes and path.name.startswith("pvc-") and not path.exists()
        if is_unrecorded or (path in missing and path.is_relative_to(volumes)):
            if path != volumes and volumes in missing:
                raise InventoryError(f"all of {volumes} is missing: mount its disk, or name that directory")
            lost = sorted({path, *(other for other in missing if other.parent == path)})
            _keep_archives(layout)
            for directory in lost:
                _give_up_volume(inventory, directory, mode=0o700 if directory == volumes else 0o777)
            return lost
    names = ", ".join(map(str, (*stores, *missing))) or "none"
    raise InventoryError(f"{path} is not a missing store or volume of the cluster in {layout.root} (missing: {names})")


def _give_up_store(layout: Layout, path: Path) -> None:
    _make_empty(path)
    if path.name in _IN_SCHEDULED_BACKUPS:
        _keep_archives(layout)
    stores_module.adopt_stores(layout)
    stores_module.store_inventory(layout).discard(path.name)


def _give_up_volume(inventory: Inventory, path: Path, mode: int) -> None:
    make_dir(path.parent)
    _make_empty(path)
    path.chmod(mode)
    fsync_dir(path)
    name = str(path.relative_to(inventory.root))
    inventory.discard(name)
    inventory.record(name)


def _keep_archives(layout: Layout) -> None:
    """Keep the backups of an empty directory from replacing those that have the last copy of its data."""
    if series := end_series(layout):
        report_warning(f"the backups named {series}* may hold the missing data, so they no longer expire")


def _make_empty(path: Path) -> None:
    if is_broken_link(path):
        report_warning(f"the link from {path} to {path.readlink()} is removed")
        path.unlink()
    make_dir(path)
