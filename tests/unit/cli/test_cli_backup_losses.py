"""A backup has all that a start needs and goes where the user expects it, or the loss is named."""

import os
import pty
import random
import shutil
import tarfile
from concurrent.futures import ThreadPoolExecutor

import pytest
from pyrage import x25519

from sextant._cluster.capture import copying
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.snapshots import revisions
from sextant._cluster.snapshots.saving import save_snapshot
from sextant._cluster.supervision import backups
from sextant._cluster.supervision.backup_warnings import backup_warnings
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import PutRequest, TxnRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from tests.support.archives import ENCRYPTION, write_earlier_archive

pytestmark = pytest.mark.slow

VOLUME = "node/volumes/pvc-1"
ROWS = random.Random(1).randbytes(200_000)


@pytest.fixture
def layout(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    monkeypatch.setattr(copying, "syncfs", lambda _descriptor: None)
    monkeypatch.setattr(backups, "done_as_root", lambda *_: False)
    monkeypatch.chdir(tmp_path)
    made = Layout(tmp_path / "data").create()
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(made.root))
    revisions.read_store(made.store)
    (made.root / VOLUME).mkdir(parents=True)
    (made.root / VOLUME / "table").write_bytes(ROWS)
    return made


def make_keys(layout):
    save_settings(layout, ClusterSettings(node=False, ha=True))
    ensure_identity(layout, ClusterSettings(node=False))
    EtcdPKI(layout).ensure_member("192.0.2.1")


def move_out(path, tmp_path):
    path.symlink_to(path.rename(tmp_path / "vault"))


@pytest.mark.parametrize(("link", "key"), [("pki/ca.key", "pki/ca.key"), ("pki/etcd", "pki/etcd/ca.key")])
def test_a_linked_key_is_saved_by_content_and_missed_in_an_earlier_archive(cli, layout, tmp_path, link, key):
    make_keys(layout)
    content = (layout.root / key).read_bytes()
    move_out(layout.root / link, tmp_path)
    write_earlier_archive(layout.root, tmp_path / "earlier.tar", "pki", "run/cluster.json")
    verified = cli("backup", "--verify", "earlier.tar")
    assert (verified.code, f"the link {link}" in verified.err) == (1, True)
    assert cli("backup", "b.tar").code == 0
    layout.cluster_file.unlink()
    snapshot = save_snapshot(layout, "good")
    (tmp_path / "vault").rename("gone")
    assert cli("backup", "--verify", "b.tar").code == 0
    assert cli("restore", "b.tar", "--data-dir", "copy").code == 0
    assert (tmp_path / "copy" / key).read_bytes() == (snapshot / key).read_bytes() == content


@pytest.mark.parametrize("name", ["ca.key", "ca.crt", "sa.key", "front-proxy-ca.key", "etcd/ca.key"])
def test_a_lost_key_is_named_by_each_step_and_replaced_only_on_request(cli, layout, tmp_path, name):
    make_keys(layout)
    assert cli("start-afresh", f"pki/{name}").code == 1
    (layout.pki / name).unlink()
    write_earlier_archive(layout.root, tmp_path / "earlier.tar", "pki", "run/cluster.json")
    steps = {"backup b.tar": 1, "backup --verify earlier.tar": 1, "restore earlier.tar --data-dir copy": 0}
    for step, code in steps.items():
        result = cli(*step.split())
        assert (result.code, f"pki/{name}" in result.err) == (code, True), step
    with pytest.raises(SextantError, match=f"{name} is missing"):
        make_keys(layout)
    assert cli("start-afresh", f"pki/{name}").code == 0
    make_keys(layout)
    assert cli("backup", "b.tar").code == cli("backup", "--verify", "b.tar").code == 0


def test_the_whole_folder_of_etcds_keys_is_missed(cli, layout):
    make_keys(layout)
    (layout.etcd / "data/member/wal").mkdir(parents=True)
    shutil.rmtree(layout.etcd_pki)
    assert "(etcd's CA) is missing" in cli("backup", "b.tar").err
    assert cli("start-afresh", "pki/etcd/ca.crt").code == cli("backup", "b.tar").code == 0


def test_a_key_of_another_certificate_fails_the_backup(cli, layout):
    make_keys(layout)
    shutil.copy(layout.pki / "sa.key", layout.pki / "ca.key")
    result = cli("backup", "b.tar")
    assert (result.code, "lacks a usable pki/ca.crt and pki/ca.key" in result.err) == (1, True)


async def test_the_key_of_an_encrypted_object_is_missed(cli, layout):
    file, key = layout.root / "encryption.yaml", b"/registry/secrets/default/login"
    file.write_text(ENCRYPTION)
    (cipher,) = read_encryption_config(file).ciphers_of("", "secrets")
    engine = local_engine(layout.store, SystemClock())
    async with running({"store": engine}):
        await engine.txn(TxnRequest(success=(PutRequest(key, cipher.prefix + cipher.seal(b"{}", key)),)))
    file.write_text(ENCRYPTION.replace("AAAA", "BBBB"))
    for step, code in {"backup b.tar": 4, "backup --verify b.tar": 1, "restore b.tar --data-dir copy": 0}.items():
        result = cli(*step.split())
        assert (result.code, "lacks the key 'first' of encryption.yaml" in result.err) == (code, True), step
    assert "lacks the key 'first'" in backup_warnings(layout)[0]


@pytest.mark.parametrize(("name", "is_saved"), [("manifests/a.yaml", True), ("rules.yml", True), ("mesh/a.pem", False)])
def test_only_the_owners_links_are_followed_and_the_others_are_named(cli, layout, tmp_path, name, is_saved):
    (layout.root / "metrics.yaml").write_text("rule_files: [rules.yml]")
    (layout.root / name).parent.mkdir(exist_ok=True)
    (layout.root / name).write_text("hunter2")
    move_out(layout.root / name, tmp_path)
    for step in ("backup b.tar", "backup --verify b.tar", "restore b.tar --data-dir copy"):
        result = cli(*step.split())
        is_incomplete = not is_saved and step.startswith("backup")
        assert (result.code, name in result.err) == (4 if is_incomplete else 0, not is_saved)
    assert (b"hunter2" in (tmp_path / "b.tar").read_bytes()) == is_saved


def test_a_file_of_the_last_backup_that_has_gone_is_named(cli, layout):
    (layout.root / "metrics.yaml").write_text("password_file: password")
    (layout.root / "password").touch()
    cli("backup", "b.tar")
    (layout.root / "password").unlink()
    assert f"the last backup held {layout.root}/password" in cli("backup", "-y", "b.tar").err


@pytest.fixture
def mounted(monkeypatch):
    points = []
    monkeypatch.setattr(backups.mounts, "mount_points", lambda: points)
    return points


@pytest.mark.parametrize("remedy", ["mount", "accept", "delete the volume"])
def test_a_disk_that_the_last_backup_held_is_missed(cli, layout, mounted, remedy):
    (photos := layout.root / VOLUME / "photos").mkdir()
    mounted.append(photos)
    assert cli("backup", "b.tar").code == 0
    assert cli("start-afresh", photos).code == 1
    mounted.clear()
    for _ in range(2):
        result = cli("backup", "-y", "b.tar")
        assert (result.code, f"{photos} is missing" in result.err) == (1, True)
    if remedy == "mount":
        mounted.append(photos)
    elif remedy == "accept":
        assert cli("start-afresh", photos).code == 0
    else:
        shutil.rmtree(photos.parent)
    assert cli("backup", "-y", "b.tar").code == 0


def test_an_archive_may_be_moved_away_but_none_goes_into_a_bare_mount_point(cli, layout, tmp_path, mounted):
    (disk := tmp_path / "usb").mkdir()
    mounted.append(disk)
    for _ in range(2):
        assert cli("backup", disk / "b.tar").code == 0
        (disk / "b.tar").unlink()
    mounted.clear()
    assert "have vanished" in cli("backup", disk / "b.tar").err
    assert not any(disk.iterdir())
    assert cli("start-afresh", disk).code == cli("backup", disk / "b.tar").code == 0


def test_a_new_file_system_at_the_store_is_no_cluster(cli, layout, tmp_path):
    (tmp_path / "copy/store/lost+found").mkdir(parents=True)
    assert cli("backup", "b.tar").code == cli("restore", "b.tar", "--data-dir", "copy").code == 0


@pytest.fixture(params=["plain", "encrypted"])
def flags(request, tmp_path):
    """The flags to write an archive with, and those to read it with."""
    identity = x25519.Identity.generate()
    (tmp_path / "key.txt").write_text(str(identity))
    return ([], []) if request.param == "plain" else (["-r", str(identity.to_public())], ["-i", "key.txt"])


def test_archives_in_a_volume_are_left_out_and_its_other_files_are_not(cli, layout, tmp_path, flags):
    volume = layout.root / VOLUME
    for name in ("1.tar", "2.tar"):
        assert cli("backup", volume / name, *flags[0]).code == 0
    (volume / "1.tar").rename(volume / "sent")
    (volume / "1.tar").write_text("the pod's own")
    assert cli("backup", volume / "3.tar", *flags[0]).code == 0
    assert cli("restore", volume / "3.tar", "--data-dir", "copy", *flags[1]).code == 0
    assert sorted(path.name for path in (tmp_path / "copy" / VOLUME).iterdir()) == ["1.tar", "table"]


def test_a_backup_passes_through_a_fifo(cli, layout, tmp_path, flags):
    os.mkfifo(fifo := tmp_path / "pipe")
    with ThreadPoolExecutor(1) as peer:
        received = peer.submit(fifo.read_bytes)
        assert cli("backup", fifo, *flags[0]).code == 0
        for step in ("backup --verify pipe", "restore pipe --data-dir copy"):
            peer.submit(fifo.write_bytes, received.result())
            assert cli(*step.split(), *flags[1]).code == 0
    assert fifo.is_fifo()
    assert (tmp_path / "copy" / VOLUME / "table").read_bytes() == ROWS


@pytest.fixture
def redirected(cli):
    def run(command, number, file):
        saved = os.dup(number)
        try:
            with file:
                os.dup2(file.fileno(), number)
                return cli(*command.split())
        finally:
            os.dup2(saved, number)
            os.close(saved)

    return run


@pytest.mark.parametrize("writing", ["backup -", "snapshot export good -"])
def test_a_dash_is_standard_output_or_input(redirected, layout, tmp_path, writing):
    save_snapshot(layout, "good")
    archive = layout.root / VOLUME / "out"
    result = redirected(writing, 1, archive.open("wb"))
    assert (result.code, result.out, (tmp_path / "-").exists()) == (0, "", False)
    with tarfile.open(archive, "r:") as tar:
        assert [name for name in tar.getnames() if name.startswith(f"{VOLUME}/")] == [f"{VOLUME}/table"]
    for step in ("backup --verify -", "restore - --data-dir copy", "snapshot import again -"):
        assert redirected(step, 0, archive.open("rb")).code == 0
    for root in (tmp_path / "copy", layout.snapshots / "again"):
        assert (root / VOLUME / "table").read_bytes() == ROWS


@pytest.mark.parametrize(("command", "number"), [("backup -", 1), ("backup --verify -", 0)])
def test_a_terminal_is_refused(redirected, layout, command, number):
    master, terminal = pty.openpty()
    result = redirected(command, number, os.fdopen(terminal, "wb"))
    os.close(master)
    assert (result.code, "is a terminal" in result.err) == (1, True)


def test_a_reader_that_leaves_fails_the_backup(redirected, layout, flags):
    reading, writing = os.pipe()
    os.close(reading)
    result = redirected(f"backup - {' '.join(flags[0])}", 1, os.fdopen(writing, "wb"))
    assert (result.code, "did not get the whole archive" in result.err) == (1, True)
