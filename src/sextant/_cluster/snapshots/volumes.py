"""Restoring a snapshot's volumes in place, one by one, so that a disk may hold other things too.

Most are prepared beside the old ones and exchanged. A volume that is itself a link or a mount point cannot be renamed,
and nothing can be prepared inside it while its pod runs. It is *refilled* from the snapshot once the pod has stopped.
"""

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import msgspec

from sextant._cluster.capture.copying import copy_tree, make_durable, require_room
from sextant._cluster.capture.procedure import NO_VOLUMES
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._cluster.snapshots.exchange import Exchange
from sextant._cluster.stores import unclaimed_volumes
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.inventory import Inventory
from sextant._shared.foundation.files.trees import remove_path, tree_usage
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.etcd.recovery import Booted
from sextant._systems.kubernetes.apiserver.persistence.keys import resource_prefix

_REFILLING = ".sextant-refilling"


class Refill(msgspec.Struct):
    """A volume to refill. Its directory's inode tells it from the mount point of an absent disk."""

    name: str
    inode: int


def prepare(
    plan: Exchange, layout: Layout, source: Layout, folder: str, copy: Callable[[Path, Path], None]
) -> list[Refill]:
    """Plan the exchange of the volumes in ``folder``, and return those that must be refilled instead."""
    refills = []
    for name in _replaced_names(plan, layout, source, folder):
        present = layout.root / name
        saved = source.root / name
        if saved.is_symlink():
            report_warning(f"{present} was saved as a link, so its data stays as it is")
            if not os.path.lexists(present):
                plan.add_entry(name).symlink_to(saved.readlink())
        elif not presence.exists(saved):
            plan.add_entry(name)
        elif saved.is_dir() and plan.is_elsewhere(name):
            plan.require_replaceable(name)
            require_room(present, tree_usage(saved)[0] - tree_usage(present.resolve())[0], 0)
            refills.append(Refill(name, present.stat().st_ino))
        else:
            copy(saved, plan.add_entry(name))
    return refills


def _replaced_names(plan: Exchange, layout: Layout, source: Layout, folder: str) -> list[str]:
    """Return the saved and present entries, without those that the user keeps on a linked or mounted disk."""
    directory = layout.root / folder
    plan.require_reachable(folder)
    present = {path.name for path in presence.entries(directory)}
    names = present | {path.name for path in presence.entries(source.root / folder)}
    if plan.is_elsewhere(folder):
        made = Inventory(directory.parent).entries()
        names -= {name for name in present if not name.startswith("pvc-") and f"volumes/{name}" not in made}
    return [f"{folder}/{name}" for name in sorted(names) if name not in NO_VOLUMES]


def refill(layout: Layout, source: Layout, volume: Refill) -> None:
    """Replace a volume's contents with the snapshot's. It can be repeated after a kill."""
    saved = source.root / volume.name
    target = (layout.root / volume.name).resolve()
    if not (target.is_dir() and target.stat().st_ino == volume.inode):
        raise SnapshotError(f"the restore cannot finish until the disk of {target} is mounted again")
    status = saved.stat()
    for path in target.iterdir():
        if path.name != "lost+found":
            remove_path(path)
    scratch = target / _REFILLING
    copy_tree(saved, scratch, is_volume=True)
    for path in scratch.iterdir():
        if not os.path.lexists(target / path.name):
            path.rename(target / path.name)
    remove_path(scratch)
    os.chown(target, status.st_uid, status.st_gid)
    shutil.copystat(saved, target)
    make_durable(target)


def warn_of_unclaimed(layout: Layout, restored: Booted, replaced: Booted | None = None) -> None:
    """Name the volumes that lose their PersistentVolume: this machine's, and those that the ``replaced`` store had."""
    kept = _provisioned(restored)
    local = unclaimed_volumes(layout, kept)
    for volume in local:
        report_warning(f"the snapshot has no PersistentVolume for {volume}: its data stays there, unused")
    lost = _provisioned(replaced) - kept if replaced else set()
    for name in sorted(lost - {volume.name for volume in local}):
        report_warning(
            f"the snapshot has no PersistentVolume {name}: its data stays, unused, and 'sextant status' on its "
            "machine says where"
        )


def _provisioned(store: Booted) -> set[str]:
    prefix = resource_prefix("", "persistentvolumes", built_in=True)
    return {os.fsdecode(key.removeprefix(prefix)) for key in store[0].current if key.startswith(prefix + b"pvc-")}
