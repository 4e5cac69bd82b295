"""Returns the objects of a cluster on a managed etcd to a snapshot. Keys, configuration and volumes stay.

This machine becomes the only member of a new etcd cluster, which the others then join (``ha.following``).
"""

import asyncio
import shutil
from contextlib import AbstractContextManager
from pathlib import Path

from msgspec.structs import replace

from sextant._cluster.ha.drift import published
from sextant._cluster.ha.following import INVITATIONS, fenced, fencing_peer, invitation
from sextant._cluster.ha.founding import REVISION_BUMP, export_stopped, found_cluster
from sextant._cluster.ha.member import Member, require_member
from sextant._cluster.ha.membership import connect_etcd, peers_in_new_cluster, status_of, voter_among
from sextant._cluster.ha.programs import find_etcd, require_startable
from sextant._cluster.invocation import to_type
from sextant._cluster.keys.encryption import lost_keys
from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.snapshots import history, revisions, volumes
from sextant._cluster.snapshots.catalog import SnapshotError, explaining_full_disk
from sextant._cluster.supervision import pausing
from sextant._cluster.supervision.archives import Manifest
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.reporting import report_progress
from sextant._shared.kube.kinds import removed_nodes
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.migration_marker import migrated_to
from sextant._systems.etcd.recovery import Booted
from sextant._systems.kubernetes.apiserver import cluster_keys
from sextant._systems.kubernetes.apiserver.persistence.keys import resource_prefix
from sextant._systems.kubernetes.apiserver.pki.rotation import fingerprints, load_record

_REMOVED_NODES = f"{removed_nodes.NAMESPACE}/{removed_nodes.CONFIG_MAP}".encode()
_NOT_RESTORED = (cluster_keys.KEY, INVITATIONS, resource_prefix("", "configmaps", built_in=True) + _REMOVED_NODES)
"""The prefixes of the keys that say whom the cluster trusts now."""


def restore_objects(
    layout: Layout, source: Layout, manifest: Manifest, without_backup: AbstractContextManager[None]
) -> None:
    """Restore the snapshot in ``source``. The caller holds the lock of snapshots."""
    member = require_member(layout)
    require_startable(layout, member)
    find_etcd()
    _require_suitable(layout, source, manifest)
    pausing.require_pausable(layout)
    asyncio.run(_require_followers(layout, member))
    scratch = layout.etcd / "restoring"
    remove_path(scratch)
    try:
        with explaining_full_disk(layout, f"{source.root.name!r} is not restored"):
            shutil.copytree(source.store, scratch / "saved")  # opening a store writes to it
            saved = revisions.read_store(scratch / "saved")
            with fenced(layout, member), pausing.paused(layout), without_backup:
                present = revisions.read_store(export_stopped(layout, scratch))
                _replace_cluster(layout, member, saved, present, scratch)
                history.record_restore(layout, manifest.created)
    finally:
        remove_path(scratch)
    volumes.warn_of_unclaimed(layout, saved, present)
    if member.peers:
        report_progress(f"{', '.join(member.peers)} will follow once this machine runs: see 'sextant member list'")


def _require_suitable(layout: Layout, source: Layout, manifest: Manifest) -> None:
    name = source.root.name
    if not holds_store(source.store) or migrated_to(source.store):
        raise SnapshotError(f"the snapshot {name!r} has no objects: they were in etcd or on another machine")
    own = {*fingerprints(_read(layout.pki / "ca.crt")), *load_record(layout.pki).retired}
    if manifest.has_volumes or own.isdisjoint(fingerprints(_read(source.pki / "ca.crt"))):
        export = to_type("snapshot", "export", name, "ARCHIVE", layout=layout)
        raise SnapshotError(
            f"with --ha, only a --state-only snapshot of the same cluster is restored in place: run '{export}', and "
            f"'{to_type('restore', 'ARCHIVE')}' into an empty data directory"
        )
    saved = source.root / "encryption.yaml"
    if lost := lost_keys(_read(saved), _read(layout.root / saved.name)):
        raise SnapshotError(f"first add the keys {', '.join(lost)} of {saved} to that file on every control plane")


async def _require_followers(layout: Layout, member: Member) -> None:
    """Raise if other control planes would go on as a second cluster."""
    if departed := await peers_in_new_cluster(layout, member):
        raise SnapshotError(f"{departed[0]} runs a new cluster since a reset or restore: restore there")
    voter = await voter_among(layout, member.peers.values(), member.cluster_id)
    if voter is None:
        return
    if supervisor_pid(layout) is None:
        raise SnapshotError("the other control planes would go on without this one: start it, or stop them")
    async with connect_etcd(layout, [voter]) as client:
        able = await published(client)
    for name, address in member.peers.items():
        if name not in able and await status_of(layout, address):
            raise SnapshotError(f"{name} is still starting, and cannot follow a restore yet: repeat once it is ready")
    if restoring := await fencing_peer(layout, member, voter):
        raise SnapshotError(f"{restoring} has begun a restore: start it, or if it is lost, run 'sextant member reset'")


def _replace_cluster(layout: Layout, member: Member, saved: Booted, replaced: Booted, scratch: Path) -> None:
    present = replaced[0]
    entries = saved[0].current
    for key in [key for key in entries if key.startswith(_NOT_RESTORED)]:
        del entries[key]
    entries.update({key: entry for key, entry in present.current.items() if key.startswith(_NOT_RESTORED)})
    for name, address in member.peers.items():
        entry = invitation(name, address, present.revision - REVISION_BUMP)
        entries[entry.key] = entry
    make_dir(scratch / "new")
    revisions.write_store(saved, scratch / "new", max(present.revision, saved[0].revision))
    found_cluster(layout, scratch / "new", replace(member, phase="member", peers={}, cluster_id=0))


def _read(file: Path) -> bytes:
    return presence.read_settings(file) or b""
