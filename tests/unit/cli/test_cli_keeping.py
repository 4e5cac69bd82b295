"""Keeping a cluster's state, ending it, and its kubeconfig among others."""

import errno
import gzip
import os
import tarfile
from io import BytesIO

import pytest

from sextant._cluster.capture import extracting
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, SupervisorLock, load_settings, save_settings
from sextant._cluster.supervision import backups
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._systems.containers.runtime.system import mounts


@pytest.fixture
def layout(tmp_path):
    """A stopped cluster with a database's files."""
    found = Layout(tmp_path / "data").create()
    save_settings(found, ClusterSettings(port=7443))
    (found.store / "first").write_bytes(b"state")
    data = found.node / "volumes" / "pvc-1"
    data.mkdir(parents=True)
    (data / "table").write_bytes(b"rows")
    if os.geteuid() == 0:
        os.chown(data / "table", 999, 999)
        (data / "table").chmod(0o640)
        (data / "now").symlink_to("/elsewhere/table")
    (found.runtime / "image").write_bytes(b"x" * 100)
    return found


def test_what_is_backed_up_comes_back(cli, layout, tmp_path):
    archive, other = tmp_path / "b.tar.gz", Layout(tmp_path / "other")
    assert cli("backup", archive, "--data-dir", layout.root).code == 0
    assert archive.stat().st_mode & 0o777 == 0o600
    assert cli("restore", archive, "--data-dir", other.root).code == 0
    table = other.node / "volumes" / "pvc-1" / "table"
    assert ((other.store / "first").read_bytes(), table.read_bytes()) == (b"state", b"rows")
    before = (layout.node / "volumes" / "pvc-1" / "table").stat()
    assert (table.stat().st_uid, table.stat().st_mode) == (before.st_uid, before.st_mode)
    assert load_settings(other) == ClusterSettings(port=7443)
    assert not (other.runtime / "image").exists()
    again = cli("restore", archive, "--data-dir", other.root)
    assert (again.code, "there is a cluster in" in again.err) == (1, True)


def test_a_running_cluster_is_not_forgotten_nor_copied_without_its_control_plane(cli, layout, tmp_path):
    assert SupervisorLock(layout.supervisor_lock).acquire()
    for words, said in (
        (["backup", tmp_path / "b.tar"], "gave no snapshot"),
        (["forget", "--yes"], "runs: stop it with '"),
    ):
        result = cli(*words, "--data-dir", layout.root)
        assert result.code == 1
        assert said in result.err
    assert (layout.store / "first").exists()


def test_forgetting_leaves_what_is_not_the_clusters(cli, layout):
    (layout.root / "thesis.txt").write_text("x")
    asked = cli("forget", "--data-dir", layout.root)
    assert (asked.code, "add --yes" in asked.err) == (2, True)
    assert cli("forget", "--yes", "--data-dir", layout.root).code == 0
    assert [path.name for path in layout.root.iterdir()] == ["thesis.txt"]
    (layout.root / "thesis.txt").unlink()
    assert cli("forget", "--yes", "--data-dir", layout.root).code == 0
    assert not layout.root.exists()


def test_forgetting_keeps_a_data_directory_that_is_a_bind_mount(cli, layout, monkeypatch):
    monkeypatch.setattr(mounts, "mount_points", lambda: [layout.root.resolve()])
    assert cli("forget", "--yes", "--data-dir", layout.root).code == 0
    assert list(layout.root.iterdir()) == []


@pytest.mark.parametrize("name", ["../outside", "link/outside"])
def test_an_archive_writes_nothing_elsewhere(cli, tmp_path, name):
    archive = tmp_path / "b.tar"
    with tarfile.open(archive, "w") as tar:
        for path, kind in (("store", tarfile.DIRTYPE), ("link", tarfile.SYMTYPE), (name, tarfile.REGTYPE)):
            member = tarfile.TarInfo(path)
            member.type, member.mode, member.linkname = kind, 0o755, str(tmp_path) if kind == tarfile.SYMTYPE else ""
            tar.addfile(member, BytesIO())
    result = cli("restore", archive, "--data-dir", tmp_path / "data")
    assert (result.code, "leads out of the data directory" in result.err) == (1, True)
    assert not (tmp_path / "outside").exists()


def test_what_is_no_backup_is_refused(cli, tmp_path):
    (tmp_path / "README.md").write_text("# Sextant")
    result = cli("restore", tmp_path / "README.md", "--data-dir", tmp_path / "data")
    assert (result.code, "README.md is no backup of a cluster" in result.err) == (1, True)


@pytest.mark.slow
def test_merged_clusters_keep_names_of_their_own(cli, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    merged = []
    for name, port in (("one", 6443), ("two", 7443), ("one", 8443)):
        layout = Layout(tmp_path / name).create()
        ensure_identity(layout, ClusterSettings(port=port, node=False))
        result = cli("kubeconfig", "--merge", "--data-dir", layout.root)
        merged.append(result.err.split()[-1])
    assert merged == ["sextant", "sextant-two", "sextant"]
    config = load_file(tmp_path / ".kube" / "config")
    assert {name: one["server"][-4:] for name, one in config.clusters.items()} == {
        "sextant": "8443",
        "sextant-two": "7443",
    }
    assert {one["user"] for one in config.contexts.values()} == {"admin", "admin-two"}
    assert config.users["admin"] != config.users["admin-two"]
    assert config.current_context == "sextant"


def test_a_directory_that_holds_no_cluster_is_not_forgotten(cli, tmp_path):
    source = tmp_path / "store" / "index.js"
    source.parent.mkdir()
    source.write_text("x")
    assert cli("forget", "--yes", "--data-dir", tmp_path).err == f"there is no cluster in {tmp_path}\n"
    assert source.exists()


@pytest.mark.parametrize("damage", ["cut between files", "cut gzip", "wrong checksum"])
def test_a_damaged_backup_restores_nothing(cli, layout, tmp_path, damage):
    archive = tmp_path / "b.tar"
    cli("backup", archive, "--data-dir", layout.root)
    with tarfile.open(archive) as tar:
        cut = tar.getmember("node/volumes").offset
    packed = gzip.compress(archive.read_bytes() + bytes(1 << 20), compresslevel=0)
    damaged = {
        "cut between files": archive.read_bytes()[:cut],
        "cut gzip": packed[:cut],
        "wrong checksum": packed.replace(b"rows", b"cows"),
    }
    archive.write_bytes(damaged[damage])
    result = cli("restore", archive, "--data-dir", tmp_path / "other")
    assert (result.code, "it is damaged or incomplete" in result.err) == (1, True)
    assert not (tmp_path / "other" / "store" / "first").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change owners")
def test_a_restored_store_belongs_to_who_restores_it(cli, layout, tmp_path):
    os.chown(layout.store / "first", 1000, 1000)
    cli("backup", tmp_path / "b.tar", "--data-dir", layout.root)
    cli("restore", tmp_path / "b.tar", "--data-dir", tmp_path / "other")
    assert (tmp_path / "other" / "store" / "first").stat().st_uid == 0


def test_a_backup_that_cannot_be_written_is_named(cli, layout, tmp_path):
    archive = tmp_path / "absent" / "b.tar"
    assert f"{archive} cannot be written: No such file" in cli("backup", archive, "--data-dir", layout.root).err


def test_a_data_directory_has_one_spelling_without_links(cli, layout, tmp_path):
    layout.kubeconfig.touch()
    (tmp_path / "link").symlink_to(layout.root)
    for spelling in (tmp_path / "link", layout.store / ".."):
        assert cli("kubeconfig", "--data-dir", spelling).out == f"{layout.kubeconfig}\n"


@pytest.fixture
def half(cli, layout, tmp_path, monkeypatch):
    """A restore of b.tar that got as far as the volume, beside a volume that was there before."""
    found, write = Layout(tmp_path / "half"), extracting.write_data
    (found.node / "volumes" / "earlier").mkdir(parents=True)

    def until_full(file, member, parts):
        if member.name.endswith("/table"):
            raise OSError(errno.ENOSPC, "No space left on device")
        write(file, member, parts)

    cli("backup", tmp_path / "b.tar", "--data-dir", layout.root)
    with monkeypatch.context() as patch:
        patch.setattr(extracting, "write_data", until_full)
        assert cli("restore", tmp_path / "b.tar", "--data-dir", found.root).code == 1
    return found


@pytest.mark.parametrize("command", ["up --supervise", "run apiserver", "backup c.tar"])
def test_half_a_restore_is_neither_started_nor_saved(cli, half, tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)
    for start in ("supervision.startup.supervise", "serve.serve"):
        monkeypatch.setattr(f"sextant._cluster.{start}", lambda *_arguments, **_options: 0)
    result = cli(*command.split(), "--data-dir", half.root)
    assert (result.code, f"a restore into {half.root} has not finished" in result.err) == (1, True)


@pytest.mark.slow
def test_a_second_restore_removes_what_the_first_wrote_and_nothing_else(cli, layout, half, tmp_path):
    (layout.store / "first").rename(layout.store / "second")
    (layout.node / "volumes/pvc-1").rename(layout.node / "volumes/pvc-2")
    cli("backup", "-y", tmp_path / "b.tar", "--data-dir", layout.root)
    assert cli("restore", tmp_path / "b.tar", "--data-dir", half.root).code == 0
    assert [path.name for path in half.store.iterdir()] == ["second"]
    assert {path.name for path in (half.node / "volumes").iterdir()} == {"earlier", "pvc-2"}
    assert cli("backup", tmp_path / "c.tar", "--data-dir", half.root).code == 0


def test_a_second_restore_empties_no_disk_that_was_mounted_since(cli, half, tmp_path, monkeypatch):
    monkeypatch.setattr(mounts, "mount_points", lambda: [half.node / "volumes/pvc-1"])
    assert "pvc-1 is mounted" in cli("restore", tmp_path / "b.tar", "--data-dir", half.root).err


def test_half_a_restore_can_be_forgotten(cli, half):
    assert cli("forget", "--yes", "--data-dir", half.root).code == 0
    assert not half.root.exists()


@pytest.mark.parametrize("name", ["store", "node", "node/volumes", "node/volumes/pvc-1", "nodes/2/node/volumes"])
def test_forgetting_names_what_stays_behind_a_link(tmp_path, capsys, name):
    root, disk = tmp_path / "linked", tmp_path / "disk"
    (disk / "volumes").mkdir(parents=True)
    (root / name).parent.mkdir(parents=True)
    (root / name).symlink_to(disk)
    backups.forget(Layout(root))
    assert (root.exists(), (disk / "volumes").exists()) == (False, True)
    assert f"{disk} is not deleted" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["store", "node/volumes"])
def test_forgetting_asks_to_unmount_a_disk_before_it_deletes_anything(layout, monkeypatch, name):
    monkeypatch.setattr(mounts, "mount_points", lambda: [layout.root.resolve() / name])
    with pytest.raises(backups.BackupError, match=f"{name} is still mounted: unmount it"):
        backups.forget(layout)
    assert layout.run.exists()
