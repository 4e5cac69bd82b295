"""What the restore of a snapshot leaves alone: the user's files, the links to disks, and the removal of machines."""

import asyncio
import base64
import json

import pytest

from sextant._cluster.capture import revocations
from sextant._cluster.ha import shared_keys
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.snapshots import revisions
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._cluster.snapshots.restoring import restore_snapshot
from sextant._cluster.snapshots.saving import Contents, save_snapshot
from sextant._cluster.stores import missing_volumes, record_restored
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.mesh.ca import authority
from tests.unit.cluster.test_cluster_snapshots import cluster, fill, no_containers, without_syncfs  # noqa: F401 - a fixture

pytestmark = pytest.mark.slow


def put(layout, key, value):
    async def write():
        engine = local_engine(layout.store, SystemClock())
        async with StandaloneHost("store") as host:
            await engine.start(host)
            await engine.put(PutRequest(key, value))
            await engine.stop()

    asyncio.run(write())


def move_to_disk(layout, name):
    disk = layout.root.with_name("disk")
    (layout.root / name).mkdir(exist_ok=True)
    (layout.root / name).rename(disk)
    (layout.root / name).symlink_to(disk)
    return disk


@pytest.mark.parametrize(("name", "own"), [("node/volumes", "pvc-2"), ("registry", "repositories")])
def test_the_users_files_on_a_linked_disk_stay(tmp_path, name, own):
    disk = move_to_disk(layout := cluster(tmp_path / "data"), name)
    (disk / "photos/earlier").mkdir(parents=True)
    save_snapshot(layout, "good")
    for later in ("photos/later", "videos", own):
        (disk / later).mkdir()
    restore_snapshot(layout, "good", no_containers)
    assert [(disk / later).exists() for later in ("photos/later", "videos", own)] == [True, True, False]


@pytest.mark.parametrize("name", ["pki", "mesh"])
def test_all_keys_on_a_linked_disk_come_back_and_the_users_own_stay(tmp_path, name):
    disk = move_to_disk(layout := cluster(tmp_path / "data"), name)
    for placeholder in layout.pki.iterdir():
        placeholder.unlink()
    ensure_identity(layout, ClusterSettings(node=True))
    for file in (*(f"mesh/{file}" for file in authority.FILES), *shared_keys.KEYS, *shared_keys.CONFIGURATION):
        if file.startswith(f"{name}/") and not file.endswith(".json"):
            (layout.root / file).parent.mkdir(exist_ok=True)
            (layout.root / file).touch()
    saved = {path: path.read_bytes() for path in disk.rglob("*") if path.is_file()}
    save_snapshot(layout, "good")
    for path in (*saved, disk / "website.key"):
        path.write_text("later")
    restore_snapshot(layout, "good", no_containers)
    assert {path: path.read_bytes() for path in saved} == saved
    assert (disk / "website.key").exists()


def test_a_users_log_beside_a_linked_store_is_not_deleted(tmp_path):
    disk = move_to_disk(layout := cluster(tmp_path / "data"), "store")
    save_snapshot(layout, "good")
    (disk / "rsync.log").touch()
    with pytest.raises(SnapshotError, match=r"rsync\.log is no file of the store"):
        restore_snapshot(layout, "good", no_containers)
    assert (disk / "rsync.log").exists()


def test_a_linked_volume_gets_its_data_back_on_its_own_disk(tmp_path):
    disk = move_to_disk(layout := cluster(tmp_path / "data"), "node/volumes/pvc-1")
    save_snapshot(layout, "good")
    (disk / "new").symlink_to(layout.pki)
    restore_snapshot(fill(layout, "later"), "good", no_containers)
    assert {path.name: path.read_text() for path in disk.iterdir()} == {"data": "saved"}
    assert (layout.node / "volumes/pvc-1").is_symlink()


def test_the_state_alone_names_later_volumes_and_still_misses_lost_ones(tmp_path, capsys):
    put(layout := cluster(tmp_path), b"/registry/persistentvolumes/pvc-1", b"{}")
    save_snapshot(layout, "state", contents=Contents.STATE)
    record_restored(fill(layout, "later"))
    remove_tree(layout.node / "volumes/pvc-saved")
    restore_snapshot(layout, "state", no_containers)
    (warning,) = (line for line in capsys.readouterr().err.splitlines() if ".yaml" not in line)
    assert f"no PersistentVolume for {layout.node}/volumes/pvc-later" in warning
    assert [missing.path.name for missing in missing_volumes(layout)] == ["pvc-saved"]


def record_removals(layout, secret, **epochs):
    value = json.dumps({"kind": "ConfigMap", "data": epochs}).encode()
    if secret:
        provider = {"aesgcm": {"keys": [{"name": "key", "secret": base64.b64encode(secret * 32).decode()}]}}
        config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
        config["resources"] = [{"resources": ["configmaps"], "providers": [provider]}]
        (layout.root / "encryption.yaml").write_text(json.dumps(config))
        (cipher,) = revocations._ciphers(layout.root)
        value = cipher.prefix + cipher.seal(value, revocations.KEY)
    put(layout, b"/registry/configmaps/kube-system/sextant-removed-nodes.v1", value)


@pytest.mark.parametrize(("saved_key", "later_key"), [(b"", b""), (b"", b"2"), (b"1", b"2")])
def test_a_machine_that_was_removed_since_stays_locked_out(tmp_path, saved_key, later_key):
    record_removals(layout := cluster(tmp_path, node_name="own"), saved_key, sold="5", stolen="1")
    save_snapshot(layout, "good")
    record_removals(layout, later_key, stolen="9", own="9")
    restore_snapshot(layout, "good", no_containers)
    store = revisions.read_store(layout.store)
    assert revocations._read_record(store, layout.root)["data"] == {"sold": "5", "stolen": "9"}
    assert (b"stolen" in store[0].current[revocations.KEY].value) == (not saved_key)
