"""Which of a user's files a backup and a snapshot hold."""

import re
import shutil
import tarfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from sextant._cluster.capture import copying
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, save_settings
from sextant._cluster.snapshots import revisions
from sextant._cluster.snapshots.restoring import restore_snapshot
from sextant._cluster.snapshots.saving import save_snapshot
from sextant._cluster.snapshots.transfer import export_snapshot, import_snapshot
from sextant._cluster.stores import missing_volumes, record_restored
from sextant._cluster.supervision import backups
from sextant._cluster.wiring.identity import node_kubeconfig
from tests.support.archives import write_earlier_archive

PAGE = Path(__file__).parents[3] / "docs/reference/layout-on-disk.md"
LOGINS, PROFILE = "node/config.json", "node/seccomp/audit.json"
ETCD = "etcd://192.0.2.1:2379"


@pytest.fixture(autouse=True)
def without_syncfs(monkeypatch):
    monkeypatch.setattr(copying, "syncfs", lambda _descriptor: None)


def cluster(root):
    """Return a stopped cluster whose logins and seccomp profile hold the name of its directory."""
    layout = Layout(root).create()
    revisions.read_store(layout.store)
    (layout.node / "seccomp").mkdir()
    for name in (LOGINS, PROFILE):
        (root / name).write_text(root.name)
    return layout


def contents(layout):
    return [(layout.root / name).read_text() for name in (LOGINS, PROFILE)]


def test_a_backup_holds_the_paths_that_the_manual_marks():
    rows = [line.split("|") for line in PAGE.read_text().splitlines() if line.startswith("| `")]
    marked = {name.rstrip("/") for row in rows if "**yes**" in row[3] for name in re.findall("`(.+?)`", row[1])}
    assert marked - {"NAME.yaml", "etcd"} == set(backups.KEPT)


def test_a_rebuilt_machine_has_its_logins_and_seccomp_profiles(tmp_path):
    backups.save(cluster(tmp_path / "lost"), archive := tmp_path / "backup.tar")
    backups.restore(rebuilt := Layout(tmp_path / "rebuilt"), archive)
    assert contents(rebuilt) == ["lost", "lost"]


@pytest.mark.parametrize("joined", ["https://192.0.2.1:6443", ""])
def test_a_rebuilt_worker_has_the_credentials_that_it_cannot_issue(tmp_path, joined):
    lost = Layout(tmp_path / "lost").create()
    save_settings(lost, ClusterSettings(joined=joined))
    node_kubeconfig(lost).touch()
    backups.save(lost, archive := tmp_path / "backup.tar")
    backups.restore(rebuilt := Layout(tmp_path / "rebuilt"), archive)
    assert node_kubeconfig(rebuilt).exists() == bool(joined)


@pytest.mark.slow
@pytest.mark.parametrize("is_backup", [False, True])
def test_a_snapshot_carries_seccomp_profiles_and_no_logins(tmp_path, is_backup):
    theirs, ours, archive = cluster(tmp_path / "theirs"), cluster(tmp_path / "ours"), tmp_path / "archive.tar"
    if is_backup:
        backups.save(theirs, archive)
    else:
        save_snapshot(theirs, "good")
        export_snapshot(theirs, "good", archive)
    with tarfile.open(archive) as tar:
        assert (LOGINS in tar.getnames()) == is_backup
    import_snapshot(ours, "copy", archive)
    assert not (ours.snapshots / "copy" / LOGINS).exists()
    restore_snapshot(ours, "copy", lambda _layout: None)
    assert contents(ours) == ["ours", "ours"]
    shutil.rmtree(ours.node / "seccomp")
    restore_snapshot(ours, "copy", lambda _layout: None)
    assert contents(ours) == ["ours", "theirs"]


@pytest.mark.parametrize("name", ["manifests/checkout", "images/a/b", "registry/disk", "store/disk"])
def test_forget_deletes_nothing_while_something_is_mounted_in_the_clusters_folders(tmp_path, monkeypatch, name):
    layout = cluster(tmp_path / "data")
    (point := layout.root / name).mkdir(parents=True)
    monkeypatch.setattr(backups.mounts, "mount_points", lambda: [layout.root, layout.root / "backups", point])
    with pytest.raises(backups.BackupError, match=f"{name} is still mounted"):
        backups.forget(layout)
    assert point.exists()
    assert contents(layout) == ["data", "data"]


@pytest.mark.parametrize("settings", [ClusterSettings(joined="https://192.0.2.1:6443"), ClusterSettings(store=ETCD)])
def test_a_machine_whose_objects_are_elsewhere_is_not_restored_over(tmp_path, settings):
    save_settings(layout := Layout(tmp_path / "data").create(), settings)
    (data := layout.node / "volumes/pvc/data").parent.mkdir(parents=True)
    data.write_text("saved")
    backups.save(layout, archive := tmp_path / "backup.tar")
    data.write_text("later")
    with pytest.raises(backups.BackupError, match="there is a cluster"):
        backups.restore(layout, archive)
    assert data.read_text() == "later"


def test_a_workers_failed_restore_can_be_repeated(tmp_path, monkeypatch):
    save_settings(lost := Layout(tmp_path / "lost").create(), settings := ClusterSettings(joined="https://192.0.2.1"))
    backups.save(lost, archive := tmp_path / "backup.tar")
    rebuilt = Layout(tmp_path / "rebuilt")
    with monkeypatch.context() as patch:
        patch.setattr(backups, "_make_durable", Mock(side_effect=OSError("full")))
        with pytest.raises(OSError, match="full"):
            backups.restore(rebuilt, archive)
    backups.restore(rebuilt, archive)
    assert load_settings(rebuilt) == settings


@pytest.mark.slow
def test_other_files_on_the_stores_disk_outlast_the_restore_of_a_snapshot(tmp_path):
    layout, disk = cluster(tmp_path / "data"), tmp_path / "disk"
    layout.store.rename(disk)
    layout.store.symlink_to(disk)
    save_snapshot(layout, "good")
    (disk / "photos").mkdir()
    for name in ("photos/one", "notes.txt", "00000099.log"):
        (disk / name).write_text("later")
    restore_snapshot(layout, "good", lambda _layout: None)
    assert [(disk / name).read_text() for name in ("photos/one", "notes.txt")] == ["later", "later"]
    assert not (disk / "00000099.log").exists()
    revisions.read_store(layout.store)


def with_linked_volume(tmp_path):
    layout = cluster(tmp_path / "data")
    (layout.node / "volumes/pvc-plain").mkdir(parents=True)
    (disk := tmp_path / "disk").mkdir()
    (disk / "rows").write_text("saved")
    for name in ("pvc-moved", "pvc-plain/inner"):
        (layout.node / "volumes" / name).symlink_to(disk)
    return layout


def test_a_linked_volume_becomes_a_directory_of_the_copy_and_a_pods_link_stays_a_link(tmp_path):
    layout = with_linked_volume(tmp_path)
    backups.save(layout, tmp_path / "backup.tar")
    backups.restore(Layout(tmp_path / "copy"), tmp_path / "backup.tar")
    for root in (tmp_path / "copy", save_snapshot(layout, "good")):
        assert not (root / "node/volumes/pvc-moved").is_symlink()
        assert (root / "node/volumes/pvc-moved/rows").read_text() == "saved"
        assert (root / "node/volumes/pvc-plain/inner").is_symlink()


def test_a_volume_is_restored_to_the_empty_disk_that_is_linked_in_its_place(tmp_path):
    backups.save(with_linked_volume(tmp_path), tmp_path / "backup.tar")
    (tmp_path / "copy/node/volumes").mkdir(parents=True)
    (tmp_path / "copy/node/volumes/pvc-moved").symlink_to(tmp_path / "new-disk")
    with pytest.raises(backups.BackupError, match="new-disk, which is missing"):
        backups.restore(Layout(tmp_path / "copy"), tmp_path / "backup.tar")
    (tmp_path / "new-disk").mkdir()
    backups.restore(Layout(tmp_path / "copy"), tmp_path / "backup.tar")
    assert (tmp_path / "new-disk/rows").read_text() == "saved"


def test_a_copy_from_an_earlier_archive_does_not_use_the_originals_linked_volume(tmp_path, capsys):
    archive = write_earlier_archive(with_linked_volume(tmp_path).root, tmp_path / "backup.tar", "node/volumes")
    backups.restore(copy := Layout(tmp_path / "copy"), archive)
    assert [missing.path.name for missing in missing_volumes(copy)] == ["pvc-moved"]
    assert "pvc-moved' was saved as a link" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["store", "node", "node/volumes", "node/volumes/pvc-1"])
@pytest.mark.parametrize("absence", ["broken link", "empty mount point"])
def test_nothing_is_saved_while_a_disk_is_absent(tmp_path, name, absence):
    layout = cluster(tmp_path / "data")
    (layout.node / "volumes/pvc-1/rows").mkdir(parents=True)
    if absence == "empty mount point":
        record_restored(layout)
        (tmp_path / "disk").mkdir()
    (layout.root / name).rename(tmp_path / "unplugged")
    (layout.root / name).symlink_to(tmp_path / "disk")
    (archive := tmp_path / "backup.tar").write_text("the last good one")
    with pytest.raises(backups.BackupError, match=f"{name}.* is missing"):
        backups.save(layout, archive)
    with pytest.raises(backups.BackupError, match=f"{name}.* is missing"):
        save_snapshot(layout, "blank")
    assert archive.read_text() == "the last good one"


def test_an_export_has_neither_the_keys_for_s3_nor_the_proxys_password(tmp_path):
    layout = cluster(tmp_path / "data")
    for name in ("backup.yaml", "outbound.json"):
        (layout.root / name).write_text("hunter2")
    save_snapshot(layout, "good")
    export_snapshot(layout, "good", tmp_path / "good.tar")
    assert b"hunter2" not in (tmp_path / "good.tar").read_bytes()


@pytest.mark.parametrize("is_link", [False, True])
def test_an_archive_is_private_whatever_has_its_temporary_name(tmp_path, is_link):
    (other := tmp_path / "other").write_text("kept")
    other.chmod(0o644)
    part = tmp_path / ".backup.tar.part"
    (part.symlink_to if is_link else part.hardlink_to)(other)
    backups.save(cluster(tmp_path / "data"), archive := tmp_path / "backup.tar")
    assert archive.stat().st_mode & 0o777 == 0o600
    assert other.read_text() == "kept"


def test_an_etcds_data_in_a_linked_store_does_not_outlast_the_restore_of_a_snapshot(tmp_path):
    layout, disk = cluster(tmp_path / "data"), tmp_path / "disk"
    save_snapshot(layout, "good")
    backups.delete_path(layout.store)
    (disk / "member/snap").mkdir(parents=True)
    layout.store.symlink_to(disk)
    restore_snapshot(layout, "good", lambda _layout: None)
    assert not (disk / "member").exists(), "the next start would import it over the restored objects"
