"""A backup has all that a restored cluster needs."""

import random

import pytest

from sextant.cli.layout import Layout
from sextant.cli.supervision import backups
from sextant.cli.wiring import defaults


@pytest.mark.parametrize(
    "name",
    [
        "encryption.yaml",
        "scheduler.yaml",
        "runtime.toml",
        "metrics.yaml",
        "inference.yaml",
        "registry/blob",
        "kubelet.yaml",
        "certs.d/ca.crt",
    ],
)
def test_keys_settings_and_images_are_saved_and_forgotten(tmp_path, name):
    layout = Layout(tmp_path / "data").create()
    for file in (layout.store / "log", layout.root / name):
        file.parent.mkdir(exist_ok=True)
        file.write_text("kept")
    backups.save(layout, tmp_path / "backup.tar")
    backups.forget(layout)
    assert not layout.root.exists()
    backups.restore(layout, tmp_path / "backup.tar")
    assert (layout.root / name).read_text() == "kept"


def test_a_cluster_restored_elsewhere_keeps_its_traces_there(tmp_path):
    old, new = Layout(tmp_path / "old").create(), Layout(tmp_path / "new")
    old.store.mkdir(exist_ok=True)
    defaults.telemetry_configuration(old)
    backups.save(old, tmp_path / "backup.tgz")
    backups.restore(new, tmp_path / "backup.tgz")
    assert f'directory: "{new.root}/telemetry"' in defaults.telemetry_configuration(new).read_text()


@pytest.mark.parametrize("name", ["store", "node/volumes"])
def test_what_was_moved_to_another_disk_is_saved(tmp_path, name):
    old, new, disk = Layout(tmp_path / "old"), Layout(tmp_path / "new"), tmp_path / "disk"
    disk.mkdir()
    (disk / "data").write_text("kept")
    (old.root / name).parent.mkdir(parents=True)
    (old.root / name).symlink_to(disk)
    backups.save(old.create(), tmp_path / "backup.tar")
    (disk / "data").unlink()
    backups.restore(new, tmp_path / "backup.tar")
    assert (new.root / name / "data").read_text() == "kept"


def test_a_backup_that_was_cut_off_is_refused(tmp_path):
    old, archive = Layout(tmp_path / "old").create(), tmp_path / "backup.tgz"
    (old.store / "log").write_bytes(random.Random(1).randbytes(400_000))
    backups.save(old, archive)
    archive.write_bytes(archive.read_bytes()[:300_000])
    with pytest.raises(backups.BackupError, match="is no backup of a cluster"):
        backups.restore(Layout(tmp_path / "new"), archive)


@pytest.mark.parametrize("name", ["my data", "link"])
def test_nothing_is_forgotten_through_a_mount(tmp_path, monkeypatch, name):
    layout = Layout(tmp_path / "my data").create()
    (tmp_path / "link").symlink_to(layout.root)
    point = str(layout.node.resolve() / "pods").replace(" ", r"\040")
    (tmp_path / "mounts").write_text(f"1 1 0:1 / {point} rw - ext4 /dev/a rw\n")
    monkeypatch.setattr(backups, "_MOUNTINFO", tmp_path / "mounts")
    with pytest.raises(backups.BackupError, match="my data/node/pods is still mounted"):
        backups.forget(Layout(tmp_path / name))
