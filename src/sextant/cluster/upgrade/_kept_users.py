"""Undoes a rootless node's exchange of ids before the cluster goes back to 0.4.0: see ``runtime._keep_id``.

That release would see a kept user's files as root's, and run ``exec`` outside the container's network. Only root of a
user namespace with the node's ids may change these owners, so a child process makes one.
"""

import os
import re
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

from sextant.cluster._capture.disks import volume_places
from sextant.cluster.layout import Layout
from sextant.cluster.settings import lock_holder
from sextant.cluster.supervision._upgrade_journal import Build
from sextant.foundation._children.blocking import run_blocking
from sextant.foundation._reporting import CommandError
from sextant.foundation.errors import SextantError
from sextant.foundation.programs import search_path
from sextant.runtime._keep_id import trees

_LAST_RELEASE_WITHOUT = (0, 4, 0)
_IN_USE = (
    "0.4.0 and earlier would take a container's user for root in its files. Stop the cluster with 'sextant down' first,"
    " which deletes nothing"
)
_NO_IDS = (
    "the owners of the containers' files cannot be restored for 0.4.0 and earlier, since you no longer have"
    " subordinate ids. Put your former ranges back into /etc/subuid and /etc/subgid"
)


def restore_owners(layout: Layout, earlier: Build | None, *, force: bool) -> None:
    """Store all owners as the build ``earlier`` expects them, or raise ``SextantError`` if containers are in the way.

    With ``force`` the rollback goes on after that error, so the volumes are then recorded as mixed.
    """
    from sextant.cluster.rootless import support

    version = re.match(r"(\d+)\.(\d+)\.(\d+)", earlier.release) if earlier else None
    knows_kept_users = version is not None and tuple(map(int, version.groups())) > _LAST_RELEASE_WITHOUT
    if knows_kept_users or os.geteuid() == 0 or not layout.runtime.exists():
        return
    if not support.has_ids():
        if any(map(trees.may_be_exchanged, (*_volumes(layout), *_layers(layout)))):
            raise SextantError(_NO_IDS)
        return
    command = (sys.executable, "-P", "-m", __name__, str(layout.root), *(["--force"] if force else []))
    done = run_blocking(*command, env=os.environ | {"PATH": search_path()}, timeout_seconds=None)
    if done.returncode:
        raise SextantError(done.stderr.strip() or f"restoring the owners in volumes has ended with {done.returncode}")


def _volumes(layout: Layout) -> list[Path]:
    return [*volume_places(layout), *layout.runtime.glob("docker/containers/*/given")]


def _layers(layout: Layout) -> list[Path]:
    return list(layout.runtime.glob("snapshots/*"))


def _files_of(layer: Path) -> Path:
    return layer / "fs" if (layer / "work").exists() else layer / "rootfs"


def _restore_as_root(layout: Layout, *, node_runs: bool, force: bool) -> None:
    volumes, layers = _volumes(layout), _layers(layout)
    if node_runs and any(map(trees.may_be_exchanged, layers)):
        for volume in volumes if force else ():
            with suppress(trees.UnreadableRecordError):  # the node refuses such a volume anyway
                if (record := trees.read_record(volume)) and not record.pending:
                    trees.write_record(volume, trees.Record(record.user, is_mixed=True))
        raise CommandError(_IN_USE)
    trees_by_holder = {volume: volume for volume in volumes} | {layer: _files_of(layer) for layer in layers}
    unrestored = []
    for holder, tree in trees_by_holder.items():
        try:
            trees.undo(tree, holder)
        except trees.UnreadableRecordError:
            unrestored.append(str(holder))
    if unrestored:
        raise CommandError(f"the record of owners cannot be read, so they were not restored in {', '.join(unrestored)}")


def main(root: str, *flags: str) -> int:
    from sextant.cluster.rootless import keeper, support

    layout = Layout(Path(root))
    node_runs = lock_holder(layout.keeper_lock) is not None
    uid_map, gid_map = support.id_maps()
    restore = partial(_restore_as_root, layout, node_runs=node_runs, force="--force" in flags)
    return keeper.run_in_user_namespace(uid_map, gid_map, restore)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
