"""A backup has all that a restored cluster needs."""

import errno
import os
import random
import shutil
import struct
import subprocess
import tarfile

import pytest

from sextant._cluster.defaults import config_files
from sextant._cluster.layout import Layout
from sextant._cluster.supervision import backups
from sextant._shared.foundation.files import mountinfo
from tests.support.archives import archived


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
    config_files.telemetry_configuration(old)
    backups.save(old, tmp_path / "backup.tgz")
    backups.restore(new, tmp_path / "backup.tgz")
    assert f'directory: "{new.root}/telemetry"' in config_files.telemetry_configuration(new).read_text()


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
    monkeypatch.setattr(mountinfo, "_MOUNTINFO", tmp_path / "mounts")
    with pytest.raises(backups.BackupError, match="my data/node/pods is still mounted"):
        backups.forget(Layout(tmp_path / name))


def attributes(layout):
    return {
        path.name: {name: os.getxattr(path, name) for name in os.listxattr(path) if name != "security.selinux"}
        for path in (layout.node / "volumes").rglob("*")
    }


@pytest.fixture
def attributed(tmp_path):
    """A volume with attributes that a wrong order loses or spreads: a hard link's chown, a directory's default ACL."""
    layout = Layout(tmp_path / "old").create()
    file = layout.node / "volumes" / "pvc-1" / "ping"
    file.parent.mkdir(parents=True)
    file.write_text("program")
    file.with_name("plain").touch()
    file.with_name("pong").hardlink_to(file)
    entries = [(1, 7, -1), (2, 5, os.geteuid()), (4, 5, -1), (16, 5, -1), (32, 0, -1)]
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        for name, value in {"user.bytes": bytes(range(256)), "user.a=b%3D": "é".encode(), "user.empty": b""}.items():
            os.setxattr(file, name, value)
        os.setxattr(file, "system.posix_acl_access", acl)
        os.setxattr(file.parent, "system.posix_acl_default", acl)
        if os.geteuid() == 0:
            os.setxattr(file, "security.capability", struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0))
    except OSError as error:
        pytest.skip(f"extended attributes cannot be set here: {error}")
    return layout


def test_extended_attributes_come_back(attributed, tmp_path):
    backups.save(attributed, tmp_path / "b.tar")
    backups.restore(new := Layout(tmp_path / "new"), tmp_path / "b.tar")
    assert attributes(new) == attributes(attributed)


def test_extended_attributes_are_written_and_read_as_by_gnu_tar(attributed, tmp_path):
    if not shutil.which("tar") or "GNU tar" not in subprocess.getoutput("tar --version"):
        pytest.skip("needs GNU tar")
    tar, archive = ["tar", "--xattrs", "--xattrs-include=*"], tmp_path / "b.tar"
    theirs, ours = Layout(tmp_path / "theirs").create(), Layout(tmp_path / "ours")
    backups.save(attributed, archive)
    subprocess.run([*tar, "-xpf", archive], cwd=theirs.root, check=True)
    assert attributes(theirs)["ping"] == attributes(attributed)["ping"]
    subprocess.run([*tar, "-cf", archive, "store", "node/volumes"], cwd=attributed.root, check=True)
    backups.restore(ours, archive)
    assert attributes(ours) == attributes(attributed)


def test_a_refused_attribute_is_a_warning(attributed, tmp_path, monkeypatch, capsys):
    def refuse(*_arguments, **_options):
        raise OSError(errno.ENOTSUP, "not here")

    backups.save(attributed, tmp_path / "b.tar")
    monkeypatch.setattr(os, "setxattr", refuse)
    backups.restore(new := Layout(tmp_path / "new"), tmp_path / "b.tar")
    warning = f"warning: {new.node}/volumes/pvc-1/pong: the attribute 'user.bytes' is not restored: not here"
    assert warning in capsys.readouterr().err


def test_an_attribute_whose_name_is_no_text_is_restored(attributed, tmp_path):
    os.setxattr(attributed.node / "volumes/pvc-1/plain", b"user.\xff", b"1")
    backups.save(attributed, tmp_path / "b.tar")
    backups.restore(new := Layout(tmp_path / "new"), tmp_path / "b.tar")
    assert os.getxattr(new.node / "volumes/pvc-1/plain", b"user.\xff") == b"1"


def linked(tmp_path, name):
    """Return a new data directory in which ``name`` is a link to an empty disk, and the disk."""
    new, disk = Layout(tmp_path / "new"), tmp_path / "disk"
    disk.mkdir()
    (new.root / name).parent.mkdir(parents=True)
    (new.root / name).symlink_to(disk)
    return new, disk


@pytest.mark.parametrize("name", ["store", "node/volumes"])
def test_a_backup_is_restored_to_a_linked_disk_that_is_empty(tmp_path, name):
    old, (new, disk) = Layout(tmp_path / "old").create(), linked(tmp_path, name)
    (old.root / name).mkdir(exist_ok=True)
    (old.root / name / "data").write_text("kept")
    backups.save(old, tmp_path / "backup.tar")
    (disk / "data").write_text("other")
    with pytest.raises(backups.BackupError, match=r"there is a cluster|disk, which is not empty"):
        backups.restore(new, tmp_path / "backup.tar")
    assert (disk / "data").read_text() == "other"
    (disk / "data").unlink()
    backups.restore(new, tmp_path / "backup.tar")
    assert (disk / "data").read_text() == "kept"


@pytest.mark.parametrize(("link", "error"), [("node/volumes", "would replace"), ("node/volumes/pvc/up", "leads out")])
def test_an_archive_does_not_lead_beyond_a_linked_disk(tmp_path, link, error):
    new, disk = linked(tmp_path, "node/volumes")
    with tarfile.open(tmp_path / "backup.tar", "w") as tar:
        for name, kind in (("store", tarfile.DIRTYPE), (link, tarfile.SYMTYPE), (f"{link}/out", tarfile.REGTYPE)):
            member = tarfile.TarInfo(name)
            member.type, member.mode, member.linkname = kind, 0o755, str(tmp_path)
            tar.addfile(member)
    with pytest.raises(backups.BackupError, match=error):
        backups.restore(new, tmp_path / "backup.tar")
    with pytest.raises(backups.BackupError, match=f"{error}|not empty"):
        backups.restore(new, tmp_path / "backup.tar")
    assert ((new.node / "volumes").resolve(), (tmp_path / "out").exists()) == (disk, False)


def test_a_second_restore_empties_no_store_that_was_linked_since(tmp_path, monkeypatch):
    old, new, disk = Layout(tmp_path / "old").create(), Layout(tmp_path / "new"), tmp_path / "disk"
    (old.store / "data").write_text("kept")
    backups.save(old, tmp_path / "backup.tar")
    with monkeypatch.context() as patch:
        patch.setattr(backups, "_make_durable", lambda *_: os.close(-1))
        with pytest.raises(OSError, match="Bad file descriptor"):
            backups.restore(new, tmp_path / "backup.tar")
    shutil.rmtree(new.store)
    disk.mkdir()
    (disk / "other").write_text("the user's")
    new.store.symlink_to(disk)
    with pytest.raises(backups.BackupError, match="disk, which is not empty"):
        backups.restore(new, tmp_path / "backup.tar")
    (disk / "other").unlink()
    backups.restore(new, tmp_path / "backup.tar")
    assert (disk / "data").read_text() == "kept"


def test_a_directory_that_turns_into_a_link_before_it_is_entered_is_not_followed(tmp_path):
    (tmp_path / "volume/data").mkdir(parents=True)
    (tmp_path / "volume/a").touch()

    def replace(name):
        if name == "volume/a":
            (tmp_path / "volume/data").rmdir()
            (tmp_path / "volume/data").symlink_to(tmp_path)

    assert archived(tmp_path / "volume", "volume", replace).getnames() == ["volume", "volume/a"]
