"""Archives are checked when they are written, verified and restored."""

import errno
import io
import os
import random
import tarfile
import tracemalloc
from pathlib import Path
from unittest.mock import Mock

import pytest

from sextant._cluster.capture import reading
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots import revisions
from sextant._cluster.snapshots.transfer import import_snapshot
from sextant._cluster.stores import record_restored
from sextant._cluster.supervision import backup_schedule, backups
from sextant._cluster.supervision.backup_warnings import backup_warnings
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import fstab
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.reporting import CommandError
from tests.support.archives import write_earlier_archive
from tests.support.effort import scaled

TABLE = "node/volumes/pvc-1/table"


@pytest.fixture
def layout(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    found = Layout(tmp_path / "data").create()
    revisions.read_store(found.store)
    (found.root / TABLE).parent.mkdir(parents=True)
    (found.root / TABLE).write_text("rows")
    return found


@pytest.fixture
def archive(tmp_path):
    return tmp_path / "backup.tar"


@pytest.fixture
def copy(tmp_path):
    return Layout(tmp_path / "copy")


@pytest.mark.slow
def test_a_changed_byte_fails_the_verification_and_restores_nothing(cli, layout, archive, copy):
    backups.save(layout, archive)
    verify = ("backup", "--verify", archive, "--data-dir", copy.root)
    assert cli(*verify).err == f"verified: {archive}, with a store that opens and 1 volume\n"
    archive.write_bytes(archive.read_bytes().replace(b"rows\0", b"cows\0"))
    assert cli(*verify).code == 1
    with pytest.raises(backups.BackupError, match=f"'{TABLE}' does not have its checksum"):
        backups.restore(copy, archive)
    assert not copy.root.exists()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["backup.tar", "backup.tgz"])
def test_any_damage_before_the_index_is_found(layout, tmp_path, name):
    for file in layout.store.iterdir():
        file.unlink()
    backups.save(layout, tmp_path / name)
    data = (tmp_path / name).read_bytes()
    end = data.index(b"run/archive-index.json") if name == "backup.tar" else len(data)
    dice = random.Random(name)
    for _ in range(scaled(200)):
        at = dice.randrange(0 if name == "backup.tar" else end // 2, end)  # gzip begins with bytes that do not matter
        rest = dice.choice([b"", data[at + 512 :], bytes([data[at] ^ 0xFF]) + data[at + 1 :]])
        damaged = data[:at] + rest
        if name == "backup.tgz" and len(damaged) == len(data):
            damaged = damaged[:-1]  # a changed distance may lead to equal bytes
        with pytest.raises(backups.BackupError):
            reading.verify(io.BufferedReader(io.BytesIO(damaged)), Path(name))


def test_a_damaged_store_fails_a_backup_and_the_verification_of_an_earlier_one(cli, layout, archive):
    verify = ("backup", "--verify", archive, "--data-dir", layout.root)
    write_earlier_archive(layout.root, archive)
    assert cli(*verify).err.startswith("warning: it has no checksums")
    for file in layout.store.glob("*.log"):
        file.write_bytes(b"garbage" * 1000)
    write_earlier_archive(layout.root, archive)
    for result in (cli(*verify), cli("backup", "-y", archive, "--data-dir", layout.root)):
        assert (result.code, "is damaged: store/00000001.log" in result.err) == (1, True)


def test_directories_and_links_keep_their_times(layout, archive, copy):
    names = ("node/volumes/pvc-1/link", "node/volumes/pvc-1")
    (layout.root / names[0]).symlink_to("table")
    for name in names:
        os.utime(layout.root / name, (0, 12345), follow_symlinks=False)
    backups.save(layout, archive)
    backups.restore(copy, archive)
    assert [(copy.root / name).lstat().st_mtime for name in names] == [12345, 12345]


def test_a_hard_link_becomes_a_copy_on_a_file_system_without_links(layout, archive, copy, monkeypatch):
    (layout.root / TABLE).chmod(0o640)
    (layout.root / TABLE).with_name("other").hardlink_to(layout.root / TABLE)
    backups.save(layout, archive)
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EOPNOTSUPP, "no links")))
    backups.restore(copy, archive)
    files = (copy.root / TABLE).parent.iterdir()
    assert [(file.read_text(), file.stat().st_mode & 0o777) for file in files] == [("rows", 0o640)] * 2


def test_a_blob_is_checked_however_its_folder_is_spelt(layout, archive, copy):
    append(write_earlier_archive(layout.root, archive), "runtime/content//blobs/./sha256/00", b"other")
    with pytest.raises(backups.BackupError, match="does not have the digest"):
        backups.restore(copy, archive)


def test_an_owner_that_cannot_be_set_is_named_and_the_file_stays_private(layout, archive, copy, monkeypatch, capsys):
    def refuse(*_arguments, **_options):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    (layout.root / TABLE).chmod(0o4700)
    backups.save(layout, archive)
    monkeypatch.setattr(os, "chown", refuse)
    backups.restore(copy, archive)
    assert "warning: the owners of 2 files cannot be set" in capsys.readouterr().err
    assert (copy.root / TABLE).stat().st_mode & 0o7777 == 0o700


@pytest.mark.parametrize(("blocks", "inodes", "lack"), [(2, 99, "MiB, and the disk"), (10**6, 2, "inodes")])
def test_room_is_checked_before_anything_is_restored(layout, archive, copy, monkeypatch, blocks, inodes, lack):
    backups.save(layout, archive)
    disk = os.statvfs_result((4096, 4096, 10**6, blocks, blocks, 100, inodes, inodes, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _place: disk)
    with pytest.raises(backups.BackupError, match=f"nothing is restored: .* needs .*{lack}"):
        backups.restore(copy, archive)
    assert [path.name for path in copy.root.rglob("*") if path.is_file()] == ["restore.lock"]


def append(archive, name, data):
    with tarfile.open(archive, "a") as tar:
        member = tarfile.TarInfo(name)
        member.size = len(data)
        tar.addfile(member, io.BytesIO(data))


@pytest.mark.parametrize(
    ("name", "data", "cause"),
    [("d/" * 3000 + "f", b"", "over 4095 bytes"), ("run/archive.json", b'{"a":' + b"[" * 10**5, "json is damaged")],
    ids=["path", "manifest"],
)
def test_what_is_too_deep_is_refused_with_its_cause(layout, archive, copy, name, data, cause):
    append(write_earlier_archive(layout.root, archive), name, data)
    with pytest.raises(backups.BackupError, match=cause):
        backups.restore(copy, archive)
    with pytest.raises(backups.BackupError, match=cause):
        import_snapshot(layout, "deep", archive)


@pytest.mark.slow
def test_a_deep_path_that_fits_is_restored(layout, archive, copy):
    append(write_earlier_archive(layout.root, archive), name := "node/volumes/" + "d/" * 1100 + "f", b"deep")
    try:
        backups.restore(copy, archive)
        assert (copy.root / name).read_text() == "deep"
    finally:
        remove_tree(copy.root)


@pytest.mark.slow
def test_the_memory_of_a_restore_does_not_grow_with_its_files(layout, tmp_path):
    def peak_bytes(count):
        for number in range(count):
            (layout.root / TABLE).with_name(str(number)).touch()
        backups.save(layout, archive := tmp_path / f"{count}.tar")
        tracemalloc.start()
        try:
            backups.restore(Layout(tmp_path / str(count)), archive)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    few = peak_bytes(2100)
    assert peak_bytes(6100) - few < 4000 * 100


def test_files_that_settings_name_are_included_or_named(layout, archive, copy, tmp_path, capsys):
    files = {
        "backup.yaml": "{directory: 's3://b', s3: {ca_file: s3-ca.pem}}",
        "metrics.yaml": f"{{rule_files: [rules/*.yml], regex: '.*', password_file: {tmp_path}/password}}",
        "telemetry.yaml": f"key: ${{file:{layout.root}/my key}}",
        "s3-ca.pem": "",
        "rules/a.yml": "",
        "my key": "",
    }
    (layout.root / "rules").mkdir()
    for name, text in {**files, "unnamed": "", "../password": ""}.items():
        (layout.root / name).write_text(text)
    backups.save(layout, archive)
    (warning,) = capsys.readouterr().err.splitlines()
    assert f"the settings name {tmp_path}/password, which is not in the backup" in warning
    backups.restore(copy, archive)
    assert [name for name in (*files, "unnamed") if (copy.root / name).exists()] == list(files)


@pytest.fixture
def on_day(cli, monkeypatch):
    """Runs the schedule of a data directory."""

    async def in_this_process(layout, arguments, _floors):
        result = cli("backup", *arguments, "--data-dir", layout.root)
        if result.code:
            raise SextantError(result.err)

    async def run(layout, day, text):
        (layout.root / "backup.yaml").write_text(text)
        await backup_schedule.back_up_if_due(layout, backup_schedule.read_schedule(layout), VirtualClock(day * 86400))

    monkeypatch.setattr(backup_schedule, "_run_backup", in_this_process)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    monkeypatch.setattr(backups, "done_as_root", lambda *_: False)
    return run


@pytest.mark.slow
async def test_an_archive_that_its_disk_garbles_does_not_replace_a_good_one(layout, on_day, monkeypatch):
    await on_day(layout, 1, "keep: 1")
    good = list(layout.root.glob("backups/*"))
    monkeypatch.setattr(os, "posix_fadvise", lambda descriptor, *_: os.pwrite(descriptor, b"garbage" * 9, 300))
    with pytest.raises(SextantError, match=r"is no backup|is damaged"):
        await on_day(layout, 2, "keep: 1")
    assert list(layout.root.glob("backups/*")) == good


async def test_a_tilde_is_the_home_directory_and_an_absent_one_is_not_made_anew(layout, on_day, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    await on_day(layout, 1, "directory: ~/backups")
    assert len(list(tmp_path.glob("backups/*.tar.gz"))) == 1
    remove_tree(tmp_path / "backups")
    with pytest.raises(SextantError, match="has held backups, and is missing"):
        await on_day(layout, 2, "directory: ~/backups")
    for directory in ("$HOME/backups", "~no-such-user/backups"):
        with pytest.raises(SextantError, match="a variable or an unknown user"):
            await on_day(layout, 2, f"directory: {directory}")


@pytest.mark.parametrize("is_recorded", [True, False])
async def test_backups_fail_once_their_archives_have_vanished(cli, layout, on_day, tmp_path, is_recorded):
    disk = tmp_path / "usb"
    await on_day(layout, 1, f"directory: {disk}")
    if not is_recorded:  # as after an upgrade
        (layout.run / "last-backup-contents.json").unlink()
        await on_day(layout, 1.5, f"directory: {disk}")
    disk.rename(tmp_path / "unplugged")
    disk.mkdir()
    with pytest.raises(SextantError, match=f"have vanished.*start-afresh {disk}"):
        await on_day(layout, 2, f"directory: {disk}")
    assert not any(disk.iterdir())
    assert cli("start-afresh", disk, "--data-dir", layout.root).code == 0
    await on_day(layout, 2, f"directory: {disk}")
    assert len(list(disk.iterdir())) == 1


@pytest.mark.slow
async def test_a_moved_cluster_is_offered_its_earlier_archives(layout, on_day, copy, caplog):
    for day in (1, 2):
        await on_day(layout, day, "keep: 3")
    earlier = sorted(path.name for path in layout.root.glob("backups/*"))
    layout.root.rename(copy.root)
    await on_day(copy, 3, "keep: 1")
    offer = f"adopt: [{earlier[0][:16]}]"
    assert offer in caplog.text
    await on_day(copy, 4, f"keep: 3\n{offer}")
    assert [(copy.root / "backups" / name).exists() for name in earlier] == [False, True]


def test_an_empty_schedule_is_pointed_out(layout):
    assert backup_warnings(layout) == []
    (layout.root / "backup.yaml").write_text("# later\n")
    assert "is empty, so backups go unencrypted to" in backup_warnings(layout)[0]


def numbers_in(layout):
    return sorted(int(path.name.split("-")[2]) for path in layout.root.glob("backups/*"))


@pytest.mark.slow
async def test_the_last_consistent_archive_stays_until_there_is_another(layout, on_day, monkeypatch):
    def capture(*arguments):
        outcome = really_capture(*arguments)
        outcome.inconsistent = outcome.volumes
        return outcome

    really_capture = backups.capture
    await on_day(layout, 1, "keep: 1")
    with monkeypatch.context() as patch:
        patch.setattr(backups, "capture", capture)
        for day in (2, 3):
            await on_day(layout, day, "keep: 1")
            assert numbers_in(layout) == [1, day]
    await on_day(layout, 4, "keep: 1")
    assert numbers_in(layout) == [4]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["store", "pki", "node/volumes/pvc-1"])
async def test_the_archives_that_hold_lost_data_outlast_a_fresh_start(cli, layout, on_day, name):
    layout.pki.mkdir()
    (layout.pki / "ca.key").touch()
    record_restored(layout)
    await on_day(layout, 1, "keep: 1")
    (good,) = layout.root.glob("backups/*")
    remove_tree(layout.root / name)
    with pytest.raises(SextantError, match=f"{name} is missing"):
        await on_day(layout, 2, "keep: 1")
    assert cli("start-afresh", name, "--data-dir", layout.root).code == 0
    await on_day(layout, 3, "keep: 1")
    assert good.exists()


@pytest.mark.parametrize("name", ["node/volumes/pvc-1", "metrics/log"])
def test_a_restore_is_not_mixed_into_the_data_that_outlived_a_store(layout, archive, tmp_path, name):
    (layout.root / "metrics/log").mkdir(parents=True)
    backups.save(layout, archive)
    for lost in (layout.store, layout.node, layout.root / "metrics"):
        remove_tree(lost)
    survivor = layout.root / name
    survivor.mkdir(parents=True)
    (survivor / "table").write_text("later rows")
    with pytest.raises(backups.BackupError, match=f"nothing is restored: {survivor} has data"):
        backups.restore(layout, archive)
    assert (survivor / "table").read_text() == "later rows"
    survivor.rename(tmp_path / "aside")
    backups.restore(layout, archive)


def test_a_restore_writes_through_no_link_that_forget_has_left(layout, archive, tmp_path):
    manifest = layout.root / "manifests/shop.yaml"
    manifest.parent.mkdir()
    manifest.write_text("old")
    backups.save(layout, archive)
    manifest.symlink_to(manifest.rename(tmp_path / "checkout.yaml"))
    manifest.write_text("new")
    backups.forget(layout)
    backups.restore(layout, archive)
    assert (manifest.read_text(), (tmp_path / "checkout.yaml").read_text()) == ("old", "new")


@pytest.fixture
def unmounted(tmp_path, monkeypatch):
    """The mount point of an absent disk."""
    lines = [
        "/dev/a / ext4",
        f"#/dev/b {tmp_path} ext4",
        "",
        "proc /proc proc",
        f"/dev/c\t{tmp_path}/my\\040disk/ ext4",
    ]
    (tmp_path / "fstab").write_text("\r\n".join(lines))
    monkeypatch.setattr(fstab, "FSTAB", tmp_path / "fstab")
    (tmp_path / "my disk").mkdir()
    return tmp_path / "my disk"


def test_a_disk_that_is_mounted_or_unlisted_is_not_missed(unmounted):
    assert [fstab.unmounted_disk(path) for path in (Path("/proc/sys"), unmounted.parent)] == [None, None]


@pytest.mark.parametrize("folder", [".", "sextant"])
def test_no_cluster_is_made_on_the_mount_point_of_an_absent_disk(cli, unmounted, folder):
    root = unmounted / folder
    with pytest.raises(CommandError, match=f"{unmounted}, which .* lists, is not mounted.*start-afresh"):
        Layout(root).create()
    assert not any(unmounted.iterdir())
    assert cli("start-afresh", root, "--data-dir", root).code == 0
    Layout(root).create()
    assert cli("start-afresh", root, "--data-dir", root).code == 1


async def test_no_archive_is_written_to_the_mount_point_of_an_absent_disk(layout, on_day, unmounted):
    with pytest.raises(SextantError, match="is not mounted"):
        await on_day(layout, 1, f"directory: {unmounted}")


def test_a_stray_file_on_a_mount_point_is_not_saved_as_the_volume(layout, archive, unmounted, tmp_path):
    record_restored(layout)
    volume = (layout.root / TABLE).parent
    volume.rename(tmp_path / "away")
    volume.symlink_to(unmounted)
    (unmounted / "NOT_MOUNTED").touch()
    with pytest.raises(backups.BackupError, match="pvc-1 is missing"):
        backups.save(layout, archive)


@pytest.mark.parametrize("folder", [".", "sextant"])
def test_a_data_directory_behind_a_broken_link_is_refused(cli, layout, archive, tmp_path, folder):
    backups.save(layout, archive)
    (tmp_path / "link").symlink_to(tmp_path / "disk/data")
    assert "probably not mounted" in cli("restore", archive, "--data-dir", tmp_path / "link" / folder).err
    assert not (tmp_path / "disk").exists()


@pytest.mark.slow
def test_a_linked_data_directory_can_be_used_again_after_forget(cli, layout, archive, tmp_path):
    layout.cluster_file.write_text("{}")
    backups.save(layout, archive)
    (tmp_path / "link").symlink_to(layout.root)
    assert "is forgotten" in cli("forget", "--yes", "--data-dir", tmp_path / "link").err
    assert cli("restore", archive, "--data-dir", tmp_path / "link").code == 0
