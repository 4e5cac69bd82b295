"""A provisioned volume is made once, is never replaced by an empty one, and takes no other data with it."""

import asyncio
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from sextant._cluster.afresh import give_up
from sextant._cluster.capture.disks import require_present
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.layout import Layout
from sextant._cluster.stores import missing_volumes
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.client.resources import PERSISTENTVOLUMES
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager
from sextant._systems.kubernetes.node.volumes.provisioned import CREATED, ProvisionedVolumes
from sextant._systems.kubernetes.node.volumes.reclaim import VolumeReclaimer
from sextant._systems.kubernetes.node.volumes.sources import Context, VolumeSourceError
from tests.unit.node.test_node_claims import CLAIMED, NODE, Objects, bound, persistent

pytestmark = pytest.mark.slow


class Node:
    def __init__(self, world: Any, root: Path) -> None:
        self.layout = Layout(root).create()
        self.path = root / "node/volumes/pvc-1"
        self.provisioned = ProvisionedVolumes(world.client, self.layout.node)
        self.provisioned.start()
        self.now = world.client.clock.now()
        marks = {"pv.kubernetes.io/provisioned-by": "sextant.dev/local", "volume.kubernetes.io/selected-node": "n"}
        self.volume = persistent(
            local={"path": str(self.path)},
            capacity={"storage": "1Gi"},
            accessModes=["ReadWriteOnce"],
            persistentVolumeReclaimPolicy="Delete",
        )
        self.volume["metadata"] = {"name": "pvc-1", "annotations": marks, "creationTimestamp": rfc3339(self.now)}

    def make_old(self) -> None:
        self.volume["metadata"]["creationTimestamp"] = rfc3339(self.now - 86400)

    async def mount(self, uid: str = "u", **security: Any) -> Path:
        container = {"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
        metadata = {"name": "p", "namespace": "d", "uid": uid, "creationTimestamp": rfc3339(self.now)}
        pod = {
            "metadata": metadata,
            "spec": {"volumes": [CLAIMED], "containers": [container], "securityContext": security},
        }
        objects = Objects({**bound(), "spec": {"volumeName": "pvc-1"}}, self.volume)
        manager = VolumeManager(self.layout.node / "pods", provisioned=self.provisioned)
        return (await manager.make(Context(pod, NODE, objects)))["v"]


@pytest.fixture
def node(world: Any, tmp_path: Path) -> Node:
    return Node(world, tmp_path / "data")


@pytest.mark.parametrize("left", ["nothing", "mount point", "broken link"])
@pytest.mark.parametrize("name", ["volumes", "volumes/pvc-1"])
async def test_a_missing_volume_fails_the_mount(node: Node, tmp_path: Path, name: str, left: str) -> None:
    (await node.mount() / "rows").touch()
    await node.mount()
    lost = node.layout.node / name
    lost.rename(tmp_path / "away")
    if left == "mount point":
        lost.mkdir()
    elif left == "broken link":
        lost.symlink_to(tmp_path / "disk")
    with pytest.raises(VolumeSourceError, match=f"{lost} is missing: .*start-afresh {lost} "):
        await node.mount()
    give_up(node.layout, lost)
    assert (await node.mount()).stat().st_mode & 0o777 == 0o777


async def test_a_pod_may_empty_its_volume(node: Node) -> None:
    (await node.mount() / "rows").touch()
    (await node.mount() / "rows").unlink()
    assert await node.mount() == node.path


@pytest.mark.parametrize("evidence", ["annotation", "age"])
async def test_a_replaced_machine_makes_no_empty_volume(node: Node, evidence: str) -> None:
    if evidence == "age":
        node.make_old()
    else:
        node.volume["metadata"]["annotations"][CREATED] = "true"
    with pytest.raises(VolumeSourceError, match="not restored"):
        await node.mount()
    give_up(node.layout, node.path)
    assert await node.mount() == node.path


async def test_a_linked_volume_is_adopted_and_later_only_unlinked(world: Any, node: Node, tmp_path: Path) -> None:
    (tmp_path / "disk/rows").mkdir(parents=True)
    node.path.parent.mkdir()
    node.path.symlink_to(tmp_path / "disk")
    await world.client.create(PERSISTENTVOLUMES, node.volume)
    events = Mock()
    reclaimer = VolumeReclaimer(world.client, "n", node.path.parent, provisioned=node.provisioned, events=events)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(reclaimer.run())
        await world.until(lambda: CREATED in str(reclaimer._informer.store.get("pvc-1")))
        assert node.provisioned.names() == ["pvc-1"]
        await world.client.patch(PERSISTENTVOLUMES, "pvc-1", {"status": {"phase": "Released"}}, subresource="status")
        await world.until(lambda: events.warning.called)
        task.cancel()
    assert events.warning.call_args.args[1] == "VolumeDataKept"
    assert (node.path.is_symlink(), node.provisioned.names(), (tmp_path / "disk/rows").exists()) == (False, [], True)


@pytest.mark.root
@pytest.mark.parametrize("point", ["volume", "volume/a/share"])
def test_deletion_stops_at_a_bind_mount_of_the_same_disk(tmp_path: Path, point: str) -> None:
    (tmp_path / "share/photos").mkdir(parents=True)
    (tmp_path / point).mkdir(parents=True)
    code = "import pathlib, sextant._shared.foundation.files.trees as trees; trees.remove_tree(pathlib.Path('volume'))"
    command = ["unshare", "--mount", "sh", "-c", f'mount --bind share {point} && "$0" -c "$1"', sys.executable, code]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert f"a file system is mounted there: '{point}'" in done.stderr
    assert (tmp_path / "share/photos").exists()


@pytest.mark.root
@pytest.mark.parametrize(
    ("is_old", "security", "mode"),
    [
        (True, {}, 0o2700),
        (True, {"runAsUser": 70}, 0o2700),
        (True, {"runAsUser": 71}, 0o2770),
        (True, {"fsGroupChangePolicy": "Always"}, 0o2770),
        (False, {}, 0o2770),
    ],
)
async def test_a_database_on_an_old_volume_keeps_its_mode(node: Node, is_old: bool, security: Any, mode: int) -> None:
    await node.mount(fsGroup=70)
    for name, owner in (("pgdata", 70), ("copied", 0)):
        (node.path / name).mkdir(mode=0o700)
        os.chown(node.path / name, owner, owner)
    if is_old:
        node.make_old()
    await node.mount("next", fsGroup=70, **security)
    assert (node.path / "pgdata").stat().st_mode & 0o7777 == mode
    assert (node.path / "copied").stat().st_gid == 70


async def test_a_volume_that_only_the_api_knows_of_fails_a_backup_too(node: Node) -> None:
    node.make_old()
    with pytest.raises(VolumeSourceError):
        await node.mount()
    with pytest.raises(BackupError, match="pvc-1 is missing"):
        require_present(node.layout, ["node/volumes"])
    give_up(node.layout, node.path)
    require_present(node.layout, ["node/volumes"])


async def test_a_bound_volume_is_missed_although_no_pod_mounts_it(world: Any, node: Node) -> None:
    node.volume["metadata"]["annotations"][CREATED] = "true"
    await world.client.create(PERSISTENTVOLUMES, node.volume)
    await world.client.patch(PERSISTENTVOLUMES, "pvc-1", {"status": {"phase": "Bound"}}, subresource="status")
    reclaimer = VolumeReclaimer(world.client, "n", node.path.parent, provisioned=node.provisioned)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(reclaimer.run())
        await world.until(lambda: missing_volumes(node.layout))
        await world.client.patch(PERSISTENTVOLUMES, "pvc-1", {"status": {"phase": "Released"}}, subresource="status")
        await world.until(lambda: not missing_volumes(node.layout))
        task.cancel()


@pytest.mark.root
def test_a_work_directory_loses_its_read_only_folders_and_not_what_is_mounted_in_it(tmp_path: Path) -> None:
    (tmp_path / "share/photos").mkdir(parents=True)
    code = """if True:
        import subprocess
        from sextant._shared.foundation.files.temporary import work_directory
        for script in ("mkdir -p a/b/c && chmod 0 a/b && chmod 500 a", "mkdir m && mount --bind ../share m"):
            with work_directory(".", "work-") as work:
                subprocess.run(script, shell=True, cwd=work, check=True)
    """
    as_owner = ["setpriv", "--bounding-set=-dac_override,-dac_read_search", "--inh-caps=-all"]
    command = ["unshare", "--mount", *as_owner, sys.executable, "-c", code]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "a file system is mounted there" in done.stderr
    assert [path.name for path in tmp_path.glob("work-*/*")] == ["m"]
    assert (tmp_path / "share/photos").exists()


@pytest.fixture
def open_disk():
    """Return a folder that every user can reach."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


async def test_the_folder_of_volumes_on_another_disk_is_closed_to_other_users(world, tmp_path, open_disk):
    node = Node(world, tmp_path / "data")
    node.path.parent.symlink_to(open_disk)
    await node.mount()
    assert (open_disk / "pvc-1").is_dir()
    assert open_disk.stat().st_mode & 0o777 == 0o700


async def test_a_linked_volume_that_other_users_reach_is_refused(world, tmp_path, open_disk):
    node = Node(world, tmp_path / "data")
    node.path.parent.mkdir()
    (open_disk / "db").mkdir()
    node.path.symlink_to(open_disk / "db")
    with pytest.raises(VolumeSourceError, match=f"other users can reach: .*chmod 700 {open_disk}"):
        await node.mount()
    open_disk.chmod(0o700)
    await node.mount()


@pytest.mark.parametrize("name", ["store", "metrics", "runtime", "node/volumes"])
def test_a_directory_on_another_disk_is_closed_before_a_start_or_a_restore(tmp_path, open_disk, name):
    (tmp_path / "node").mkdir()
    (tmp_path / name).symlink_to(open_disk)
    Layout(tmp_path).create()
    assert open_disk.stat().st_mode & 0o777 == 0o700
