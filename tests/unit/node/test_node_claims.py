"""Volumes behind claims: which are mounted, what is said of the others, and what is deleted."""

import asyncio
import os
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from sextant._shared.kube.client.resources import PERSISTENTVOLUMES
from sextant._systems.kubernetes.node.volumes.claims import ClaimError, host_directory, read_only_claims
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager, _empty_dir
from sextant._systems.kubernetes.node.volumes.ownership import give_to_group
from sextant._systems.kubernetes.node.volumes.reclaim import VolumeReclaimer, is_to_go
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumeSourceError

NEEDS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change owners")
CLAIMED = {"name": "v", "persistentVolumeClaim": {"claimName": "c"}}
EPHEMERAL = {"name": "v", "ephemeral": {"volumeClaimTemplate": {}}}
NODE = {"metadata": {"name": "n", "labels": {"host": "n"}}}


def bound(name: str = "c", owner: str = "") -> dict[str, Any]:
    metadata = {"name": name, "ownerReferences": [{"uid": owner}] if owner else []}
    return {"metadata": metadata, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}


def deleted(finalizer: str) -> dict[str, Any]:
    claim = bound()
    claim["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [finalizer]}
    return claim


def persistent(host: str = "n", **spec: Any) -> dict[str, Any]:
    terms = [{"matchExpressions": [{"key": "host", "operator": "In", "values": [host]}]}]
    return {"metadata": {"name": "pv"}, "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}, **spec}}


class Objects:
    def __init__(self, *found: dict[str, Any]) -> None:
        self.found = {one["metadata"]["name"]: one for one in found}

    async def get(self, _kind: str, _namespace: str, name: str) -> dict[str, Any] | None:
        return self.found.get(name)

    async def token(self, _pod: Any, _audience: str, _seconds: int) -> str:
        raise NotImplementedError


async def mounted(directory: Path, volume: dict[str, Any], *found: dict[str, Any], **spec: Any) -> Path:
    pod = {"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"volumes": [volume], **spec}}
    paths = await VolumeManager(directory / "pods").make(Context(pod, NODE, Objects(*found)))
    return paths["v"]


@pytest.mark.parametrize(
    ("volume", "found", "text"),
    [
        (CLAIMED, [], 'd/c: failed to fetch PVC from API server: persistentvolumeclaims "c" not found'),
        (CLAIMED, [{**bound(), "status": {"phase": "Pending"}}], "d/c: PVC is not bound"),
        (CLAIMED, [deleted("example.com/backup")], "d/c: PVC is being deleted"),
        (CLAIMED, [bound()], 'd/c: failed to fetch PV from API server: persistentvolumes "pv" not found'),
        (EPHEMERAL, [bound("p-v", "else")], "d/p-v: PVC d/p-v was not created for pod d/p (pod is not owner)"),
    ],
)
async def test_a_claim_without_a_volume_is_waited_for(tmp_path: Path, volume: Any, found: Any, text: str) -> None:
    with pytest.raises(ClaimError) as caught:
        await mounted(tmp_path, volume, *found)
    start = (
        "Unable to attach or mount volumes: unmounted volumes=[v], unattached volumes=[], failed to process volumes=[v]"
    )
    assert str(caught.value) == f"{start}: error processing PVC {text}"


async def test_a_deleted_claim_is_mounted_while_it_is_protected(tmp_path: Path) -> None:
    volume = persistent(local={"path": str(tmp_path)})
    assert await mounted(tmp_path, CLAIMED, deleted("kubernetes.io/pvc-protection"), volume) == tmp_path


@pytest.mark.parametrize(
    ("volume", "text"),
    [
        (
            persistent(csi={"driver": "d.example"}),
            "driver name d.example not found in the list of registered CSI drivers",
        ),
        (persistent(fc={"lun": 1}), "type 'fc' is not supported by this node, only csi, hostPath, local and nfs are"),
        (persistent("other", local={"path": "/"}), 'NodeAffinity check failed for volume "pv" : no matching'),
        (persistent(local={"path": "/"}, volumeMode="Block"), 'volume "pv" has volumeMode Block'),
        (persistent(local={"path": "/no/where"}), 'path "/no/where" does not exist'),
    ],
)
async def test_a_volume_that_cannot_be_mounted_is_named(tmp_path: Path, volume: dict[str, Any], text: str) -> None:
    with pytest.raises(VolumeSourceError) as caught:
        await mounted(tmp_path, CLAIMED, bound(), volume)
    assert f'MountVolume.SetUp failed for volume "v" : {text}' in str(caught.value)


async def test_volumes_on_this_machine(tmp_path: Path) -> None:
    (tmp_path / "disk").mkdir()
    for kind in ("hostPath", "local"):
        volume = persistent(**{kind: {"path": str(tmp_path / "disk")}})
        assert await mounted(tmp_path, CLAIMED, bound(), volume) == tmp_path / "disk"
        assert await mounted(tmp_path, EPHEMERAL, bound("p-v", "u"), volume) == tmp_path / "disk"


async def test_a_volume_of_the_nodes_own_is_made_for_any_user_of_the_pod(tmp_path: Path) -> None:
    volume = persistent(local={"path": str(tmp_path / "volumes" / "pv")})
    place = await mounted(tmp_path, CLAIMED, bound(), volume)
    assert (place.parent.stat().st_mode & 0o777, place.stat().st_mode & 0o777) == (0o700, 0o777)
    (place / "kept").write_text("x")
    await mounted(tmp_path, CLAIMED, bound(), volume)
    await VolumeManager(tmp_path / "pods").remove("u")
    assert (place / "kept").exists()


async def test_a_cluster_restored_elsewhere_mounts_its_own_copy(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    original, copy = (tmp_path / name / "node" / "volumes" / "pv" for name in ("original", "copy"))
    original.mkdir(parents=True)
    volume = persistent(local={"path": str(original)})
    volume["metadata"]["annotations"] = {"pv.kubernetes.io/provisioned-by": "sextant.dev/local"}
    assert await mounted(copy.parents[1], CLAIMED, bound(), volume) == copy, "although the archive lacked it"
    (copy / "rows").touch()
    assert await mounted(copy.parents[1], CLAIMED, bound(), volume) == copy
    assert ((copy / "rows").exists(), caplog.text.count(f"{original} is not used")) == (True, 1)
    users_own = persistent(local={"path": str(original)})
    assert await mounted(copy.parents[1], CLAIMED, bound(), users_own) == original


@pytest.mark.parametrize("node", ["node", "nodes/2/node"])
def test_a_moved_cluster_finds_the_volumes_of_each_of_its_nodes(tmp_path: Path, node: str) -> None:
    volume = persistent(local={"path": str(tmp_path / "before" / node / "volumes/pv")})
    volume["metadata"]["annotations"] = {"pv.kubernetes.io/provisioned-by": "sextant.dev/local"}
    (moved := tmp_path / "after" / node / "volumes/pv").mkdir(parents=True)
    assert host_directory(volume, tmp_path / "after/node/volumes") == host_directory(volume, moved.parent) == moved


@NEEDS_ROOT
async def test_the_pods_group_gets_what_is_there_but_nothing_behind_links(tmp_path: Path) -> None:
    outside, place = tmp_path / "outside", tmp_path / "volume"
    outside.write_text("x")
    outside.chmod(0o600)
    (place / "deep").mkdir(parents=True)
    (place / "deep" / "file").write_text("x")
    (place / "deep" / "file").chmod(0o600)
    (place / "link").symlink_to(outside)
    os.mkfifo(place / "pipe")
    security = {"fsGroup": 4321}
    volume = persistent(local={"path": str(place)})
    await mounted(tmp_path, CLAIMED, bound(), volume, securityContext=security)
    found = {
        path: (path.stat().st_gid, path.stat().st_mode & 0o7777)
        for path in (place, place / "deep", place / "deep/file")
    }
    assert found == {place: (4321, 0o2775), place / "deep": (4321, 0o2775), place / "deep/file": (4321, 0o660)}
    assert (outside.stat().st_gid, outside.stat().st_mode & 0o777) == (os.getgid(), 0o600)
    (place / "deep" / "file").chmod(0o600)
    give_to_group(place, 4321)
    assert (place / "deep" / "file").stat().st_mode & 0o777 == 0o600, "a volume that is the group's is not walked again"


@NEEDS_ROOT
async def test_a_volume_keeps_its_group_under_a_pod_of_the_last_agent(tmp_path: Path) -> None:
    def user(uid: str, **spec: Any) -> dict[str, Any]:
        return {"metadata": {"name": uid, "namespace": "d", "uid": uid}, "spec": {"volumes": [CLAIMED], **spec}}

    async def group_after_start(uid: str) -> int:
        paths = await manager.make(Context(user(uid, securityContext={"fsGroup": 4321}), NODE, objects))
        manager.mark_unused(uid)
        return paths["v"].stat().st_gid

    objects = Objects(bound(), persistent(local={"path": str(tmp_path / "volumes/pv")}))
    manager = VolumeManager(tmp_path / "pods")
    manager.adopt([user(phase) | {"status": {"phase": phase}} for phase in ("Running", "Pending", "Succeeded")])
    assert await group_after_start("first") == os.getgid()
    manager.mark_unused("Running")
    assert await group_after_start("second") == 4321


async def test_a_volume_for_one_pod_is_mounted_for_one_at_a_time(tmp_path: Path) -> None:
    async def mount(uid: str) -> Path:
        pod = {"metadata": {"name": uid, "namespace": "d", "uid": uid}, "spec": {"volumes": [CLAIMED]}}
        return (await manager.make(Context(pod, NODE, objects)))["v"]

    objects = Objects(bound(), persistent(local={"path": str(tmp_path)}, accessModes=["ReadWriteOncePod"]))
    manager = VolumeManager(tmp_path / "pods")
    assert await mount("first") == await mount("first")
    with pytest.raises(VolumeSourceError, match="ReadWriteOncePod access mode and is already in use by another pod"):
        await mount("second")
    manager.mark_unused("first")
    assert await mount("second") == tmp_path


def test_claims_that_a_pod_only_reads() -> None:
    claim = {"claimName": "c", "readOnly": True}
    volumes = [CLAIMED, {"name": "r", "persistentVolumeClaim": claim}, {"name": "e", "emptyDir": {}}]
    assert read_only_claims({"spec": {"volumes": volumes}}) == {"r"}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, True),
        ({"phase": "Bound"}, False),
        ({"policy": "Retain"}, False),
        ({"node": "other"}, False),
        ({"provisioner": "disks.example.org"}, False),
        ({"path": "/etc"}, False),
        ({"path": "/before/restoring/data/volumes/pv"}, True),
        ({"path": "/data/volumes/other"}, False),
    ],
)
def test_which_volumes_a_node_deletes(changes: dict[str, str], expected: bool) -> None:
    of = {"phase": "Released", "policy": "Delete", "node": "n", "provisioner": "sextant.dev/local"}
    of |= {"path": "/data/volumes/pv", **changes}
    marks = {
        "pv.kubernetes.io/provisioned-by": of["provisioner"],
        "volume.kubernetes.io/selected-node": of["node"],
    }
    volume = {
        "metadata": {"name": "pv", "annotations": marks},
        "spec": {"local": {"path": of["path"]}, "persistentVolumeReclaimPolicy": of["policy"]},
        "status": {"phase": of["phase"]},
    }
    assert is_to_go(volume, "n", Path("/data/volumes")) is expected


async def test_data_go_with_a_volume_that_was_deleted_before_its_release(world: Any, tmp_path: Path) -> None:
    marks = {"pv.kubernetes.io/provisioned-by": "sextant.dev/local", "volume.kubernetes.io/selected-node": "n"}
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Delete"}
    for name in ("first", "kept", "pv"):
        (tmp_path / name).mkdir()
        volume = persistent(local={"path": str(tmp_path / name)}, **spec)
        await world.client.create(PERSISTENTVOLUMES, {**volume, "metadata": {"name": name, "annotations": marks}})
        await world.client.delete(PERSISTENTVOLUMES, name)

    async def release(name: str) -> None:
        await world.client.patch(PERSISTENTVOLUMES, name, {"status": {"phase": "Released"}}, subresource="status")

    async with asyncio.TaskGroup() as group:
        task = group.create_task(VolumeReclaimer(world.client, "n", tmp_path).run())
        await release("first")
        await world.until(lambda: not (tmp_path / "first").exists())
        await world.client.patch(PERSISTENTVOLUMES, "kept", {"metadata": {"finalizers": None}})
        await release("pv")
        await world.client.patch(PERSISTENTVOLUMES, "pv", {"metadata": {"finalizers": None}})
        await world.until(lambda: not (tmp_path / "pv").exists())
        task.cancel()
    assert (tmp_path / "kept").exists()


def test_a_crash_leaves_no_volume_that_only_root_may_write(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(Path, "chmod", Mock(side_effect=SystemExit))
        with pytest.raises(SystemExit):
            _empty_dir(tmp_path / "scratch", {}, None)
    _empty_dir(tmp_path / "scratch", {}, None)
    assert {path.name: path.stat().st_mode & 0o7777 for path in tmp_path.iterdir()} == {"scratch": 0o777}
