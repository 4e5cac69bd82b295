"""Snapshots of stopped clusters: their contents, revisions and refusals, and a kill at every step."""

import asyncio
import contextlib
import errno
import itertools
import os
import shutil
import socket
import subprocess
import sys
import tarfile
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import click
import pytest

from sextant._cluster.capture import copying
from sextant._cluster.layout import Layout
from sextant._cluster.sdnotify import Notifier
from sextant._cluster.settings import ClusterSettings, SupervisorLock, load_settings, save_settings
from sextant._cluster.snapshots import restoring, revisions
from sextant._cluster.snapshots.catalog import SnapshotError, delete_snapshot, read_manifest, snapshot_names
from sextant._cluster.snapshots.restoring import finish_restore, restore_snapshot
from sextant._cluster.snapshots.saving import Contents, save_snapshot
from sextant._cluster.snapshots.transfer import export_snapshot, import_snapshot
from sextant._cluster.supervision import backups, orphans, pausing
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import LockFile
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.tar.entries import REGULAR, Entry
from sextant._shared.foundation.formats.tar.writing import encode_head
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.content import ContentStore
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._systems.containers.runtime.containerd.records import Records
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.history.archive import Archive
from sextant._systems.kubernetes.apiserver.history.config import HistoryConfig
from sextant._tools.cli.commands.snapshot import snapshot as command
from tests.support.archives import write_earlier_archive
from tests.support.cli_runner import CliRunner

FILES = ("pki/ca.crt", "registry.yaml", "node/volumes/pvc-1/data", "runtime/images/image.json")
STEPS = {"os.rename", "os.mkdir", "os.remove", "os.rmdir", "os.link", "os.truncate", "os.chmod"}


@pytest.fixture(autouse=True)
def without_syncfs(monkeypatch):
    """It waits for whatever other tests have written, and a kill loses nothing without it."""
    monkeypatch.setattr(copying, "syncfs", lambda _descriptor: None)


def no_containers(layout):
    raise AssertionError(f"{layout.root} has no pod network to remove")


def fill(layout, word):
    """Write ``word`` into everything that a snapshot holds, and add a key, a volume and a blob of that name."""

    async def put():
        engine = local_engine(layout.store, SystemClock())
        async with StandaloneHost("store") as host:
            await engine.start(host)
            for key in ("key", word):
                await engine.put(PutRequest(key.encode(), word.encode()))
            await engine.stop()

    asyncio.run(put())
    for name in (*FILES, f"node/volumes/pvc-{word}/data"):
        (layout.root / name).parent.mkdir(parents=True, exist_ok=True)
        (layout.root / name).write_text(word)
    ContentStore(layout.runtime / "content").put(word.encode())
    return layout


def cluster(root, word="saved", **settings):
    save_settings(layout := Layout(root).create(), ClusterSettings(**settings))
    return fill(layout, word)


def state(layout):
    keys = {key: pair.value for key, pair in revisions.read_store(layout.store)[0].current.items()}
    paths = (path for name in ("pki", "node/volumes", "runtime") for path in (layout.root / name).rglob("*"))
    files = (path for path in (*paths, *layout.root.glob("*.yaml")) if path.is_file())
    return keys, {str(path.relative_to(layout.root)): path.read_bytes() for path in files}


def damaged(root):
    """Return a cluster that has changed since its snapshot "good", with its state then and now."""
    saved = state(layout := cluster(root))
    save_snapshot(layout, "good")
    (fill(layout, "damaged").root / "scheduler.yaml").write_text("new")
    return layout, saved, state(layout)


@pytest.mark.slow
def test_everything_comes_back_and_what_is_new_goes(tmp_path):
    layout, saved, _ = damaged(tmp_path)
    restore_snapshot(layout, "good", no_containers)
    assert state(layout) == saved
    assert not list(tmp_path.rglob(".restoring"))
    (blob,) = (layout.runtime / "content/blobs/sha256").iterdir()
    assert blob.samefile(layout.snapshots / "good" / blob.relative_to(tmp_path))


@pytest.mark.parametrize("had_images", [True, False])
def test_the_newer_blobs_of_containerds_clients_stay(tmp_path, had_images):
    layout = cluster(tmp_path)
    if not had_images:
        remove_tree(layout.runtime)
    save_snapshot(layout, "good")
    content = ContentStore(layout.runtime / "content")
    digest = content.put(b"layer")
    Records(layout.runtime / "containerd").table("content").put("default", digest, {"digest": digest})
    restore_snapshot(layout, "good", no_containers)
    assert content.read(digest) == b"layer"


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["intact", "deleted", "garbled"])
def test_no_revision_is_used_twice(tmp_path, fate):
    layout, _, _ = damaged(tmp_path)
    for _ in range(2):
        seen = revisions.read_store(fill(layout, "more").store)[0].revision
        if fate == "deleted":
            shutil.rmtree(layout.store)
        for file in layout.store.glob("*.log") if fate == "garbled" else ():
            file.write_bytes(b"garbage" * 1000)
        restore_snapshot(layout, "good", no_containers)
        restored = revisions.read_store(layout.store)[0]
        assert min(pair.mod_revision for pair in restored.current.values()) > seen
        assert restored.compact_revision == restored.revision > seen + 1


@pytest.mark.slow
def test_the_history_names_the_period_that_a_restore_undid(tmp_path):
    layout, _, _ = damaged(tmp_path)
    (tmp_path / "history").mkdir()
    for _ in range(2):
        began = SystemClock().now()
        restore_snapshot(layout, "good", no_containers)
    with contextlib.closing(Archive(HistoryConfig(tmp_path / "history"), SystemClock().now)) as archive:
        (gap,) = archive.gaps()
    assert parse_rfc3339(gap.start) == pytest.approx(read_manifest(layout.snapshots / "good").created, abs=1e-3)
    assert parse_rfc3339(gap.end) >= began
    assert "a snapshot was restored" in gap.reason


@pytest.mark.slow
def test_an_unwritable_history_does_not_hold_up_a_restore(tmp_path, capsys):
    layout, saved, _ = damaged(tmp_path)
    (tmp_path / "history/history.db").mkdir(parents=True)
    restore_snapshot(layout, "good", no_containers)
    assert state(layout) == saved
    assert "warning: the history of changes will not show this restore" in capsys.readouterr().err


@pytest.mark.slow
def test_the_state_alone_leaves_volumes_and_images(tmp_path):
    save_snapshot(layout := cluster(tmp_path), "state", contents=Contents.STATE)
    restore_snapshot(fill(layout, "later"), "state", no_containers)
    assert [(tmp_path / name).read_text() for name in FILES] == ["saved", "saved", "later", "later"]


@pytest.mark.slow
def test_volumes_on_another_disk_stay_there(tmp_path):
    layout, saved, _ = damaged(tmp_path / "data")
    (layout.node / "volumes").rename(tmp_path / "disk")
    (layout.node / "volumes").symlink_to(tmp_path / "disk")
    restore_snapshot(layout, "good", no_containers)
    assert state(layout) == saved
    assert sorted(path.name for path in (tmp_path / "disk").iterdir()) == ["pvc-1", "pvc-saved"]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["manifests", "images", "certs.d"])
@pytest.mark.parametrize("was_saved", [True, False])
def test_a_users_linked_folder_is_left_alone(tmp_path, capsys, name, was_saved):
    layout, checkout = cluster(tmp_path / "data"), tmp_path / "checkout"
    checkout.mkdir()
    save_snapshot(layout, "without")
    (layout.root / name).symlink_to(checkout)
    save_snapshot(layout, "with")
    (checkout / "uncommitted").touch()
    restore_snapshot(layout, "with" if was_saved else "without", no_containers)
    assert [path.name for path in (layout.root / name).iterdir()] == ["uncommitted"]
    assert f"{name} is a link or a mount point" in capsys.readouterr().err


@pytest.mark.slow
def test_what_fsck_has_found_on_a_disk_of_volumes_stays(tmp_path):
    layout = cluster(tmp_path / "data")
    (layout.node / "volumes").rename(tmp_path / "disk")
    (layout.node / "volumes").symlink_to(tmp_path / "disk")
    (tmp_path / "disk/lost+found/#12").mkdir(parents=True)
    saved = state(layout)
    save_snapshot(layout, "good")
    restore_snapshot(fill(layout, "damaged"), "good", no_containers)
    assert state(layout) == saved
    assert (tmp_path / "disk/lost+found/#12").exists()


@pytest.mark.slow
def test_a_directory_that_overlayfs_cannot_rename_is_replaced(tmp_path, monkeypatch):
    def rename(path, target):
        if path in (layout.store, layout.pki):
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        return path.replace(target)

    layout, saved, _ = damaged(tmp_path)
    monkeypatch.setattr(Path, "rename", rename)
    restore_snapshot(layout, "good", no_containers)
    assert state(layout) == saved


@pytest.mark.slow
def test_a_restore_and_a_backup_exclude_each_other(tmp_path):
    layout, _, now = damaged(tmp_path / "data")
    with LockFile(layout.run / "backup.lock"), pytest.raises(SnapshotError, match="a backup is being written"):
        restore_snapshot(layout, "good", no_containers)
    assert state(layout) == now
    with ThreadPoolExecutor() as threads, locked(layout):
        backup = threads.submit(backups.save, layout, tmp_path / "backup.tar")
        with pytest.raises(TimeoutError):
            backup.result(0.3)
    backup.result()


def test_a_paused_supervisor_pings_the_watchdog(tmp_path):
    def resume():
        with pausing.PauseRequests(layout, Notifier(f"@{address}", 0.06)).running():
            return "resumed"

    layout, address = Layout(tmp_path).create(), f"sextant-test-watchdog-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, ThreadPoolExecutor() as threads, locked(layout):
        manager.bind(f"\0{address}")
        manager.settimeout(30)
        supervisor = threads.submit(resume)
        assert [manager.recv(99) for _ in range(3)] == [b"WATCHDOG=1"] * 3
        assert not supervisor.done()
    assert supervisor.result() == "resumed"


@pytest.mark.slow
def test_clients_of_a_rebuilt_machine_must_list_again(tmp_path):
    layout = cluster(tmp_path / "data", advertise_address="192.0.2.1")
    backups.save(layout, archive := tmp_path / "backup.tar")
    seen = revisions.read_store(fill(layout, "later").store)[0].revision
    backups.restore(rebuilt := Layout(tmp_path / "rebuilt"), archive)
    assert revisions.read_store(rebuilt.store)[0].compact_revision > seen


def test_a_backup_with_a_damaged_store_still_yields_its_volumes(tmp_path, capsys):
    for file in (layout := cluster(tmp_path / "data", advertise_address="192.0.2.1")).store.glob("*.log"):
        file.write_bytes(b"garbage" * 1000)
    archive = write_earlier_archive(layout.root, tmp_path / "backup.tar", "node/volumes", "run/cluster.json")
    backups.restore(Layout(tmp_path / "rebuilt"), archive)
    assert (tmp_path / "rebuilt/node/volumes/pvc-1/data").read_text() == "saved"
    assert "warning: the restored store cannot be opened" in capsys.readouterr().err


def test_rebuilding_from_the_state_alone_warns_of_the_volumes(tmp_path, capsys):
    save_snapshot(layout := cluster(tmp_path / "data"), "state", contents=Contents.STATE)
    export_snapshot(layout, "state", archive := tmp_path / "state.tar")
    backups.restore(Layout(tmp_path / "rebuilt"), archive)
    assert "has no volumes" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("archive", "cause"),
    [("s3://b/a.tar", "a local file"), ("me@host:/a.tar", "a local file")],
)
def test_an_export_is_not_named_as_what_it_is_not(tmp_path, monkeypatch, archive, cause):
    monkeypatch.chdir(tmp_path)
    save_snapshot(cluster(tmp_path), "good")
    result = CliRunner().invoke(command, ["export", "good", archive, "--data-dir", str(tmp_path)])
    assert (result.exit_code, cause in result.output) == (2, True)


def test_no_member_is_written_through_a_link_of_its_own_name(tmp_path):
    (outside := tmp_path / "outside").write_text("kept")
    (layout := cluster(tmp_path / "data")).root.joinpath("node/volumes/link").symlink_to(outside)
    archive = write_earlier_archive(layout.root, tmp_path / "backup.tar", "node/volumes")
    with tarfile.open(archive, "a") as tar:
        tar.addfile(tarfile.TarInfo("node/volumes/link"))
    with pytest.raises(backups.BackupError, match="has the name of an earlier link"):
        import_snapshot(layout, "copy", archive)
    assert outside.read_text() == "kept"


@pytest.mark.slow
def test_another_clusters_snapshot_brings_its_identity_and_not_its_machines_settings(tmp_path):
    theirs = cluster(tmp_path / "theirs", node_name="theirs", port=1111, service_cidr="10.7.0.0/16")
    (theirs.root / "backup.yaml").write_text("directory: /theirs")
    save_snapshot(theirs, "good")
    export_snapshot(theirs, "good", archive := tmp_path / "good.TGZ")
    assert archive.read_bytes().startswith(b"\x1f\x8b")
    (theirs.root / "backup.yaml").unlink()
    for ours in (cluster(tmp_path / "ours", "own", node_name="ours", port=2222), Layout(tmp_path / "empty").create()):
        import_snapshot(ours, "copy", archive)
        restore_snapshot(ours, "copy", no_containers)
        assert state(ours) == state(theirs)
    assert load_settings(Layout(tmp_path / "ours")) == ClusterSettings(
        2222, node_name="theirs", service_cidr="10.7.0.0/16"
    )


@pytest.mark.slow
def test_backups_and_exported_snapshots_are_one_format(tmp_path):
    layout, saved, now = damaged(tmp_path / "data")
    export_snapshot(layout, "good", tmp_path / "exported.tar")
    backups.restore(rebuilt := Layout(tmp_path / "rebuilt"), tmp_path / "exported.tar")
    assert state(rebuilt) == saved
    backups.save(layout, tmp_path / "backup.tar")
    import_snapshot(fill(layout, "damaged"), "backup", tmp_path / "backup.tar")
    (layout.node / "volumes/pvc-1/data").unlink()
    restore_snapshot(layout, "backup", no_containers)
    assert state(layout) == now


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [(b'{"version":1', b'{"version":7', "has format 7"), (b"a layer", b"a liar!", "does not have its checksum")],
)
def test_a_later_or_damaged_archive_is_refused(tmp_path, old, new, cause):
    ContentStore((layout := cluster(tmp_path / "data")).runtime / "content").put(b"a layer")
    save_snapshot(layout, "good")
    export_snapshot(layout, "good", archive := tmp_path / "good.tar")
    archive.write_bytes(archive.read_bytes().replace(old, new))
    with pytest.raises(backups.BackupError, match=cause):
        import_snapshot(layout, "bad", archive)
    assert [path.name for path in layout.snapshots.iterdir()] == ["good"]


@pytest.mark.slow
def test_an_image_that_was_damaged_before_its_export_is_refused(tmp_path):
    snapshot = save_snapshot(layout := cluster(tmp_path / "data"), "good")
    (blob,) = (snapshot / "runtime/content/blobs/sha256").iterdir()
    blob.unlink()
    blob.write_text("other")
    export_snapshot(layout, "good", archive := tmp_path / "good.tar")
    with pytest.raises(backups.BackupError, match="does not have the digest"):
        import_snapshot(layout, "bad", archive)


@pytest.mark.parametrize("name", ["", ".", "..", "../store", "a/b", ".hidden", "-f", "a b", "a\n", "é", "x" * 64])
@pytest.mark.parametrize("verb", ["save", "restore", "delete"])
def test_names_are_checked(tmp_path, verb, name):
    result = CliRunner().invoke(command, [verb, "--data-dir", str(tmp_path), "--", name])
    assert "is no name for a snapshot" in str(result.exception)
    assert not list(tmp_path.iterdir())


def test_snapshots_are_listed_never_overwritten_and_deleted(tmp_path):
    save_snapshot(layout := cluster(tmp_path), "all")
    save_snapshot(layout, "some", contents=Contents.STATE)
    with pytest.raises(SnapshotError, match="'all' exists"):
        save_snapshot(layout, "all")
    rows = [
        line.split() for line in CliRunner().invoke(command, ["list", "--data-dir", str(tmp_path)]).output.splitlines()
    ]
    assert [(row[0], row[-1]) for row in rows[1:]] == [("all", "state,volumes,images"), ("some", "state")]
    delete_snapshot(layout, "all")
    with pytest.raises(SnapshotError, match=r"there is no snapshot 'all' .*\(there are: some\)"):
        restore_snapshot(layout, "all", no_containers)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "for_saving", "for_restoring"),
    [
        ({"ha": True, "store": "etcd://localhost"}, "add --state-only", "has no etcd member yet"),
        ({"store": "etcd://localhost"}, "sextant store snapshot save", "etcdutl snapshot restore"),
        ({"joined": "https://localhost"}, "save a snapshot there", "on its control plane"),
    ],
)
def test_what_cannot_be_consistent_is_refused_with_the_alternative(tmp_path, settings, for_saving, for_restoring):
    save_snapshot(layout := cluster(tmp_path), "good")
    save_settings(layout, ClusterSettings(**settings))
    with pytest.raises(SnapshotError, match=for_saving):
        save_snapshot(layout, "other")
    with pytest.raises(SnapshotError, match=for_restoring):
        restore_snapshot(layout, "good", no_containers)


def test_a_supervisor_that_takes_no_requests_is_not_waited_for(tmp_path, monkeypatch):
    layout, _, now = damaged(tmp_path)
    monkeypatch.setattr(pausing, "OPEN_SECONDS", 0.05)
    assert SupervisorLock(layout.supervisor_lock).acquire()
    with pytest.raises(SextantError, match="takes no requests"):
        restore_snapshot(layout, "good", no_containers)
    assert state(layout) == now


@pytest.mark.slow
def test_a_full_disk_leaves_everything_as_it_was(tmp_path, monkeypatch):
    layout, _, now = damaged(tmp_path)
    monkeypatch.setattr(copying, "SPARE_BYTES", 1 << 60)
    monkeypatch.setattr(copying, "_FICLONE", 0)
    with pytest.raises(SnapshotError, match="the snapshot 'more' is not created: the disk has no room"):
        save_snapshot(layout, "more")
    with pytest.raises(SnapshotError, match="the cluster is as it was: the disk has no room"):
        restore_snapshot(layout, "good", no_containers)
    assert state(layout) == now
    assert not [*tmp_path.rglob(".restoring"), *tmp_path.rglob(".scratch*")]


@pytest.mark.slow
@pytest.mark.parametrize("large", ["store/large", "node/volumes/pvc-1/large"])
def test_a_snapshot_stays_above_the_eviction_threshold(tmp_path, monkeypatch, large):
    layout = cluster(tmp_path / "data", node=True)
    free_mib = 1024 + 512 + 200  # the threshold, its margin, and the room for snapshots
    disk = os.statvfs_result((1 << 20, 1 << 20, 100_000, free_mib, free_mib, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _place: disk)
    monkeypatch.setattr(copying, "_FICLONE", 0)
    (layout.root / large).write_bytes(os.urandom(2 << 20))
    (layout.root / "kubelet.yaml").write_text("evictionHard: {nodefs.available: 1024Mi}")
    save_snapshot(layout, "fits")
    export_snapshot(layout, "fits", archive := tmp_path / "fits.tar")
    (layout.root / "kubelet.yaml").write_text("evictionHard: {nodefs.available: 1223Mi}")
    with pytest.raises(SnapshotError, match="eviction threshold"):
        save_snapshot(layout, "more")
    with pytest.raises(SnapshotError, match="eviction threshold"):
        import_snapshot(layout, "more", archive)
    assert [path.name for path in layout.snapshots.iterdir() if path.is_dir()] == ["fits"]


def with_room(monkeypatch, layout, mib):
    """Make the disk seem to have ``mib`` MiB above the node's eviction threshold and its margin."""
    free_mib = 1024 + 512 + mib
    disk = os.statvfs_result((1 << 20, 1 << 20, 100_000, free_mib, free_mib, 0, 0, 0, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _place: disk)
    monkeypatch.setattr(copying, "_FICLONE", 0)
    (layout.root / "kubelet.yaml").write_text("evictionHard: {nodefs.available: 1024Mi}")


@pytest.mark.slow
def test_an_import_counts_the_unpacked_data_but_not_its_holes(tmp_path, monkeypatch):
    with ((layout := cluster(tmp_path / "data")).node / "volumes/pvc-1/large").open("wb") as file:
        file.write(b"x" * (8 << 20))
        file.truncate(1 << 30)
    backups.save(layout, archive := tmp_path / "backup.tar.gz")
    with_room(monkeypatch, layout, 100)
    import_snapshot(layout, "fits", archive)
    with_room(monkeypatch, layout, 7)
    with pytest.raises(SnapshotError, match="eviction threshold"):
        import_snapshot(layout, "more", archive)


@pytest.mark.slow
def test_only_a_stopped_cluster_is_restored_past_the_eviction_threshold(tmp_path, monkeypatch):
    ((layout := cluster(tmp_path)).node / "volumes/pvc-1/large").write_bytes(b"x" * (8 << 20))
    saved = state(layout)
    save_snapshot(layout, "good")
    with_room(monkeypatch, fill(layout, "damaged"), 7)
    now = state(layout)
    with monkeypatch.context() as running:
        running.setattr(restoring, "supervisor_pid", lambda _layout: 1)
        with pytest.raises(SnapshotError, match=r"eviction threshold.* down.* lifts that threshold"):
            restore_snapshot(layout, "good", no_containers)
    assert state(layout) == now
    restore_snapshot(layout, "good", no_containers)
    (layout.root / "kubelet.yaml").unlink()  # it stays
    assert state(layout) == saved


@pytest.mark.parametrize("flags", [(), ("--state-only",)])
def test_a_store_that_an_orphaned_control_plane_writes_is_not_copied(tmp_path, monkeypatch, flags):
    layout = cluster(tmp_path)
    for module in (backups, orphans):
        monkeypatch.setattr(module, "leftovers", lambda _layout: ["control-plane"])
    monkeypatch.setattr(backups, "done_as_root", lambda *_: True)  # a rootless node's namespaces hide the orphans
    result = CliRunner().invoke(command, ["save", "torn", *flags, "--data-dir", str(tmp_path)])
    assert "stop it with" in str(result.exception)
    assert snapshot_names(layout) == []


def test_further_nodes_are_not_restored_into_a_rootless_cluster(tmp_path, monkeypatch):
    save_snapshot(layout := cluster(tmp_path, nodes=2), "good")
    save_settings(layout, ClusterSettings())
    monkeypatch.setattr(os, "geteuid", lambda: 0)  # as in the namespaces, whose keeper holds this lock
    assert SupervisorLock(layout.keeper_lock).acquire()
    with pytest.raises(SnapshotError, match="has 2 nodes: further nodes need root"):
        restore_snapshot(layout, "good", no_containers)


@pytest.mark.slow
@pytest.mark.parametrize("contents", Contents)
def test_a_restore_does_not_remove_a_node_with_host_path_data(tmp_path, contents):
    save_snapshot(layout := cluster(tmp_path), "good", contents=contents)
    before = state(cluster(tmp_path, "later", nodes=2))
    save_settings(further := Layout(tmp_path / "nodes/2").create(), ClusterSettings(node_number=2, node_name="second"))
    (rows := further.node / "daemon-state/var/lib/db/rows").parent.mkdir(parents=True)
    rows.write_text("1")
    with pytest.raises(click.ClickException, match="second cannot be removed, since pods have data"):
        restore_snapshot(layout, "good", no_containers)
    assert (state(layout), load_settings(layout).nodes, rows.read_text()) == (before, 2, "1")
    rows.unlink()
    restore_snapshot(layout, "good", no_containers)
    assert load_settings(layout).nodes == 1


def is_killed(work, step):
    """Run ``work`` in a child that dies, with no clean-up, before its ``step``-th change to a file's name or mode."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # the test runner has threads
        pid = os.fork()
    if not pid:
        count = itertools.count()
        sys.addaudithook(lambda event, _: event in STEPS and next(count) == step and os._exit(9))
        with contextlib.suppress(BaseException):
            work()
            os._exit(0)
        os._exit(1)
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    assert code in (0, 9)
    return code == 9


@pytest.fixture
def copies(tmp_path, monkeypatch):
    """The states of a ``damaged`` cluster, and an endless supply of fresh copies of it."""
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    layout, saved, now = damaged(tmp_path / "data")
    subprocess.run(["cp", "-a", "--sparse=always", layout.root, tmp_path / "original"], check=True)

    def fresh():
        while True:
            remove_tree(layout.root)
            subprocess.run(["cp", "-a", tmp_path / "original", layout.root], check=True)
            yield layout

    return saved, now, fresh()


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("stride", [7, pytest.param(1, marks=pytest.mark.long)])
def test_a_kill_at_any_step_of_a_restore_leaves_the_old_state_or_the_new(copies, stride):
    saved, now, layouts = copies
    outcomes = []
    for step, layout in zip(itertools.count(0, stride), layouts):
        if not is_killed(lambda layout=layout: restore_snapshot(layout, "good", no_containers), step):
            break
        if layout.restore_journal.exists():
            with pytest.raises(SextantError, match="has not finished"):
                backups.save(layout, layout.root.with_name("backup.tar"))
            is_killed(lambda layout=layout: finish_restore(layout, no_containers), step % 11)
        finish_restore(layout, no_containers)
        outcomes.append([now, saved].index(state(layout)))
        assert not list(layout.root.rglob(".restoring"))
    assert outcomes == sorted(outcomes)
    assert set(outcomes) == {0, 1}


@pytest.mark.long
def test_a_kill_at_any_step_of_saving_leaves_no_snapshot_or_a_whole_one(copies):
    _, now, layouts = copies
    layout = next(layouts)
    for step in itertools.count():
        was_killed = is_killed(lambda: save_snapshot(layout, "new"), step)
        if "new" in snapshot_names(layout):
            break
        assert was_killed
        for scratch in layout.snapshots.glob(".scratch*") if step % 10 else ():
            remove_tree(scratch)
    assert step > 20
    assert state(layout) == now == state(Layout(layout.snapshots / "new"))


@pytest.mark.slow
def test_a_copy_keeps_holes_links_owners_and_any_depth(tmp_path):
    (volume := tmp_path / "volume").mkdir()
    with (volume / "sparse").open("wb") as file:
        file.seek(1 << 30)
        file.write(b"middle")
        file.truncate(3 << 30)
    (volume / "again").hardlink_to(volume / "sparse")
    (volume / "link").symlink_to("/nowhere")
    os.mkfifo(volume / "fifo")
    if os.geteuid() == 0:
        os.chown(volume / "sparse", 12, 34)
    (volume / "sparse").chmod(0o4750)
    subprocess.run(["mkdir", "-p", "d/" * 1500], cwd=volume, check=True)
    try:
        copying.copy_tree(volume, copy := tmp_path / "copy", is_volume=True)
        for name in ("sparse", "link", "fifo", "d/" * 1500, "."):
            old, new = (volume / name).lstat(), (copy / name).lstat()
            fields = ("st_mode", "st_uid", "st_gid", "st_mtime_ns", "st_nlink")
            assert [getattr(new, field) for field in fields] == [getattr(old, field) for field in fields]
        assert (copy / "again").samefile(copy / "sparse")
        assert_sparse(copy / "sparse")
    finally:
        remove_tree(tmp_path)


def assert_sparse(path: Path) -> None:
    assert path.stat().st_size == 3 << 30
    assert path.stat().st_blocks < 10_000
    with path.open("rb") as file:
        file.seek((1 << 30) - 1)
        assert file.read(8) == b"\0middle\0"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["plain", "long-" * 40, os.fsdecode(b"\xff")], ids=["plain", "long", "bytes"])
def test_holes_take_no_room_in_a_backup(tmp_path, name):
    layout, member = cluster(tmp_path / "data"), Path("node/volumes/pvc-1", name)
    with (layout.root / member).open("wb") as file:
        file.seek(1 << 30)
        file.write(b"middle")
        file.truncate(3 << 30)
    backups.save(layout, archive := tmp_path / "backup.tar")
    assert archive.stat().st_size < 50 << 20
    backups.restore(Layout(tmp_path / "ours"), archive)
    assert_sparse(tmp_path / "ours" / member)
    if "GNU tar" in subprocess.getoutput("tar --version"):
        subprocess.run(["tar", "-xf", archive, "--one-top-level=gnu"], cwd=tmp_path, check=True, capture_output=True)
        assert_sparse(tmp_path / "gnu" / member)


def test_a_sparse_member_of_over_8_gib_is_followed_by_the_next(tmp_path):
    stored = 9 << 30
    big = Entry("big", REGULAR, size=stored, sparse=[(0, stored)], real_size=20 << 30)
    with (tmp_path / "big.tar").open("wb") as file:
        file.write(encode_head(big))
        file.seek(stored, os.SEEK_CUR)
        file.write(tarfile.TarInfo("next").tobuf() + bytes(tarfile.RECORDSIZE))
    with tarfile.open(tmp_path / "big.tar") as tar:
        assert [(member.name, member.size) for member in tar] == [("big", big.real_size), ("next", 0)]
    if "GNU tar" in subprocess.getoutput("tar --version"):
        assert subprocess.check_output(["tar", "-tf", tmp_path / "big.tar"]).split() == [b"big", b"next"]
