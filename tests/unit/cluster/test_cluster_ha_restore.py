"""Restoring a snapshot on a stopped control plane with a managed etcd."""

import asyncio
import shutil
from unittest.mock import AsyncMock, MagicMock

import pytest
from msgspec.structs import replace

from sextant._cluster.ha import following, founding
from sextant._cluster.ha.following import INVITATIONS
from sextant._cluster.ha.member import Member, require_member, save_member
from sextant._cluster.ha.membership import Peer, status_of, writable_peer
from sextant._cluster.ha.programs import require_startable
from sextant._cluster.ha.report import Report
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.snapshots import catalog, on_etcd, revisions
from sextant._cluster.snapshots.restoring import restore_snapshot
from sextant._cluster.supervision.archives import Manifest
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import PutRequest, StoreError
from sextant._systems.etcd.etcd_client import EtcdClient
from sextant._systems.etcd.local import local_engine
from tests.support.etcd_servers import etcd_server, needs_etcd, needs_etcdctl, patience

pytestmark = [pytest.mark.slow, needs_etcd, needs_etcdctl]
REMOVED = b"/registry/configmaps/kube-system/sextant-removed-nodes.v1"
RESTORED = {b"object": b"then", REMOVED: b"now", INVITATIONS + b"192.0.2.2": b"cp2"}
ONE_OF_THREE = Member(1, "cp1", "192.0.2.1", "member", {"cp2": "192.0.2.2", "cp3": "192.0.2.3"})


async def fill(directory, value):
    engine = local_engine(directory, SystemClock())
    async with running({"store": engine}):
        for key in (b"object", REMOVED):
            await engine.put(PutRequest(key, value))


@pytest.fixture
def layout(tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._cluster.ha.membership.status_of", AsyncMock(return_value=None))
    monkeypatch.setattr(founding, "choose_metrics_port", lambda _: None)
    made = Layout(tmp_path / "data").create()
    save_settings(made, ClusterSettings(ha=True, node=False))
    ensure_identity(made, ClusterSettings())
    asyncio.run(fill(made.store, b"now"))
    founding.ensure_member(made, "cp1", "192.0.2.1")
    save_member(made, Member(1, "cp1", "192.0.2.1", "member", {"cp2": "192.0.2.2"}, 7))
    saved = Layout(made.snapshots / "earlier")
    shutil.copytree(made.pki, saved.pki)
    asyncio.run(fill(saved.store, b"then"))
    catalog.write_manifest(saved.root, Manifest(has_volumes=False))
    return made


def state_of(layout, scratch):
    state = revisions.read_store(founding.export_stopped(layout, scratch))[0]
    return {key: entry.value for key, entry in state.current.items()}, state.revision


def test_objects_go_back_while_revisions_revocations_and_invitations_do_not(layout, tmp_path):
    last = 0
    for turn in "ab":
        restore_snapshot(layout, "earlier", print)
        entries, revision = state_of(layout, tmp_path / turn)
        assert entries == RESTORED
        assert revision > last + founding.REVISION_BUMP
        last = revision


def test_a_start_finishes_a_restore_that_was_killed_between_its_renames(layout, tmp_path, monkeypatch):
    def retire_and_die(layout, retire=founding.retire_data):
        retire(layout)
        raise SystemExit

    monkeypatch.setattr(founding, "retire_data", retire_and_die)
    with pytest.raises(SystemExit):
        restore_snapshot(layout, "earlier", print)
    require_startable(layout, require_member(layout))
    assert state_of(layout, tmp_path)[0] == RESTORED


@pytest.mark.parametrize(("pid", "reason"), [(None, "would go on without this one"), (5, "cp2 is still starting")])
def test_it_is_refused_if_the_others_would_not_follow(layout, monkeypatch, pid, reason):
    monkeypatch.setattr(on_etcd, "supervisor_pid", lambda _: pid)
    monkeypatch.setattr(on_etcd, "connect_etcd", MagicMock())
    for name, result in {"voter_among": "192.0.2.2", "status_of": True, "published": {}}.items():
        monkeypatch.setattr(on_etcd, name, AsyncMock(return_value=result))
    with pytest.raises(catalog.SnapshotError, match=reason):
        restore_snapshot(layout, "earlier", print)


async def test_the_former_cluster_refuses_puts_and_deletions(tmp_path, monkeypatch):
    with etcd_server(tmp_path) as server:

        def connect(*_):
            return EtcdClient([f"http://{server.address}"], patience())

        monkeypatch.setattr("sextant._cluster.ha.membership.connect_etcd", connect)
        monkeypatch.setattr(following, "connect_etcd", connect)
        async with connect() as client:
            await client.put(PutRequest(b"object", b"then"))
            assert await writable_peer(Layout(tmp_path), ONE_OF_THREE)
            await following.fence_former_cluster(Layout(tmp_path), ONE_OF_THREE)
            with pytest.raises(StoreError, match="corrupt"):
                await client.put(PutRequest(b"object", b"now"))
            with pytest.raises(StoreError, match="corrupt"):
                await client.delete(b"object")
        assert await writable_peer(Layout(tmp_path), ONE_OF_THREE) is None, "so that 'member reset' is allowed"
        report = Report([(Peer(1, "cp2", "192.0.2.2", is_learner=False), await status_of(Layout(tmp_path), "cp2"))])
        assert report.summary.startswith("quorum: lost")
        assert report.rows()[0][3].startswith("refuses writes")


@pytest.mark.parametrize(("peers", "warns"), [(ONE_OF_THREE.peers, True), ({"cp2": "192.0.2.2"}, False)])
async def test_silent_members_are_named_if_they_can_have_a_quorum(tmp_path, monkeypatch, peers, warns):
    monkeypatch.setattr(following, "status_of", AsyncMock(return_value=None))
    monkeypatch.setattr(following, "report_warning", (said := []).append)
    await following.fence_former_cluster(Layout(tmp_path), replace(ONE_OF_THREE, peers=peers))
    assert [text.partition(" could not")[0] for text in said] == ["cp2, cp3"] * warns
