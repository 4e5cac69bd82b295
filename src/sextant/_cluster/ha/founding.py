"""Starts a new etcd cluster from the embedded store, and turns etcd's data back into one.

Every new cluster is restored from a snapshot of ``store``, be that empty, a single machine's, or a backup's. Revisions
and leases are kept, so clients can resume their watches. Writing ``member.json`` commits the change: before that it can
be repeated, and afterwards the embedded store is refused.
"""

import asyncio
import contextlib
import os
import tempfile
from pathlib import Path

from msgspec.structs import replace

from sextant._cluster.etcd_metrics_port import choose_metrics_port
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.member import (
    Member,
    MemberError,
    data_directory,
    has_data,
    member_file,
    save_member,
    store_url,
)
from sextant._cluster.ha.membership import connect_etcd
from sextant._cluster.ha.programs import find_etcd, restore_snapshot
from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.keys.journal import finish_installation
from sextant._cluster.layout import Layout
from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd import snapshot
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.etcd_directory import export_member
from sextant._systems.etcd.local import FileLog, local_engine
from sextant._systems.etcd.migration_marker import mark_migrated, migrated_to

REVISION_BUMP = 1_000_000_000
"""How far the revision advances when a cluster goes back to older data, as etcd's disaster recovery guide advises.

Clients may have seen later revisions. This way they relist, instead of missing changes.
"""


def require_seed(layout: Layout) -> None:
    """Raise if the embedded store is outdated, since its objects were moved to an etcd."""
    if target := migrated_to(layout.store):
        raise MemberError(
            f"the cluster's objects are not in {layout.store} but in {target.partition('?')[0]}, and "
            f"{member_file(layout)} does not exist: restore a backup, or join again after "
            f"{forget_advice(layout)}"
        )


def ensure_member(layout: Layout, name: str, address: str) -> None:
    """Unless this machine has a member, create a cluster of one from the embedded store, which must not be in use."""
    finish_installation(layout)
    if not member_file(layout).exists():
        require_seed(layout)
        found_cluster(layout, layout.store, Member(1, name, address, "member"))
    if migrated_to(layout.store) != store_url(layout):
        mark_migrated(layout.store, store_url(layout))
    choose_metrics_port(layout)


def reset_cluster(layout: Layout, member: Member) -> None:
    """Replace the stopped member with the only member of a new cluster, which has all that it knew to be committed."""
    make_dir(layout.etcd)
    with tempfile.TemporaryDirectory(dir=layout.etcd, prefix="reset-") as scratch:
        found_cluster(
            layout, export_stopped(layout, Path(scratch)), replace(member, phase="member", peers={}, cluster_id=0)
        )


def retire_data(layout: Layout) -> None:
    """Rename etcd's data directory to ``data.old``, replacing an earlier one."""
    if (data := data_directory(layout)).exists():
        _delete(old := data.with_suffix(".old"))
        data.rename(old)
        fsync_dir(layout.etcd)


def found_cluster(layout: Layout, store: Path, member: Member) -> None:
    """Make ``member`` the only one of a new cluster with the contents of the embedded ``store``."""
    etcd, data = find_etcd(), data_directory(layout)
    make_dir(layout.etcd)
    EtcdPKI(layout).ensure_member(member.address)
    _delete(work := data.with_suffix(".new"))
    make_dir(work)
    asyncio.run(_save_snapshot(store, work / "snapshot"))
    restore_snapshot(etcd, work / "snapshot", work / "data", member)
    _make_durable(work / "data")
    ready = (work / "data").rename(work / "ready")
    retire_data(layout)
    ready.rename(data)
    save_member(layout, member)
    remove_tree(work)


async def _save_snapshot(store: Path, file: Path) -> None:
    engine = local_engine(store, SystemClock())
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            with contextlib.closing(await engine.snapshot()) as taken, file.open("wb") as target:
                target.writelines(taken.chunks())
        finally:
            await engine.stop()


def export_stopped(layout: Layout, scratch: Path) -> Path:
    """Copy the stopped member's data to an embedded store in ``scratch``, and return that store's directory."""
    data = data_directory(layout)
    if not has_data(layout):
        old = data.with_suffix(".old")
        hint = f": to use the data from before the last reset or join, rename {old}" if old.exists() else ""
        raise MemberError(f"there is no data of etcd in {data}{hint}")
    export_member(data, store := scratch / "store")
    _bump(store)
    return store


def export_running(layout: Layout, scratch: Path) -> Path:
    """Like ``export_stopped``, from a snapshot of the running member. It needs no quorum."""

    async def download(file: Path) -> None:
        async with connect_etcd(layout, [LOOPBACK]) as client:
            with file.open("wb") as target:
                async for chunk in client.snapshot(requires_leader=False):
                    target.write(chunk)

    file, store = scratch / "snapshot", scratch / "store"
    try:
        asyncio.run(download(file))
    except StoreError as error:
        down = to_type("down", layout=layout)
        raise MemberError(f"etcd gave no snapshot ({error}): after '{down}' its files can be backed up") from error
    snapshot.restore(file, store, _bump)
    file.unlink()
    return store


def _bump(store: Path) -> None:
    snapshot.advance_revision(FileLog(store), REVISION_BUMP)


def _delete(directory: Path) -> None:
    if directory.exists():
        remove_tree(directory)


def _make_durable(directory: Path) -> None:
    for path in (*directory.rglob("*"), directory):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
