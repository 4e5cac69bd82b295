"""A backup obeys the configured recipients, replaces no file unasked, and names each volume that it leaves out."""

import asyncio
import json
import os
import tarfile

import pytest
from pyrage import x25519

from sextant._cluster.layout import Layout
from sextant._cluster.snapshots import revisions
from sextant._cluster.snapshots.saving import save_snapshot
from sextant._cluster.supervision import backups
from sextant._cluster.supervision.backup_schedule import Schedule, back_up_if_due
from sextant._cluster.supervision.backup_warnings import backup_warnings
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import PutRequest, TxnRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from tests.support.archives import ENCRYPTION, write_earlier_archive

pytestmark = pytest.mark.slow

PROVISIONED = {"pv.kubernetes.io/provisioned-by": "sextant.dev/local"}
USED = PROVISIONED | {"sextant.dev/directory-created": "true"}
WRITERS = pytest.mark.parametrize("write", ["backup", "snapshot export good"])


@pytest.fixture
def layout(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    monkeypatch.setattr(backups, "done_as_root", lambda *_: False)
    monkeypatch.chdir(tmp_path)
    made = Layout(tmp_path / "data").create()
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(made.root))
    revisions.read_store(made.store)
    (made.root / "node/volumes/saved").mkdir(parents=True)
    save_snapshot(made, "good")
    return made


@pytest.fixture
def recipient(tmp_path):
    identity = x25519.Identity.generate()
    (tmp_path / "key.txt").write_text(str(identity))
    return str(identity.to_public())


@WRITERS
def test_the_configured_recipients_apply_to_every_archive(cli, layout, tmp_path, recipient, write):
    (layout.root / "backup.yaml").write_text(f"recipients: [{recipient}]")
    assert cli(*write.split(), "monday.tar.gz").err.endswith(", encrypted\n")
    assert (tmp_path / "monday.tar.gz").read_bytes().startswith(b"age-encryption.org/v1\n")
    assert "--identity" in cli("snapshot", "import", "again", "monday.tar.gz").err
    assert cli("snapshot", "import", "again", "monday.tar.gz", "-i", "key.txt").code == 0
    assert (layout.snapshots / "again/node/volumes/saved").is_dir()
    assert cli(*write.split(), "plain.tar.gz", "--unencrypted").code == 0
    assert tarfile.is_tarfile(tmp_path / "plain.tar.gz")


@WRITERS
def test_nothing_is_written_unencrypted_that_may_have_been_meant_otherwise(cli, layout, tmp_path, write):
    assert "needs a public key" in cli(*write.split(), "b.tar.AGE").err
    (layout.root / "backup.yaml").symlink_to("unmounted/backup.yaml")
    assert "backup.yaml: it is a link to unmounted" in cli(*write.split(), "b.tar").err
    assert not list(tmp_path.glob("b.*"))


@WRITERS
@pytest.mark.usefixtures("layout")
def test_a_file_is_not_replaced_unasked(cli, tmp_path, write):
    (file := tmp_path / "b.tar").write_text("last week's")
    refused = cli(*write.split(), file)
    assert (refused.code, "add --yes" in refused.err, file.read_text()) == (exit_codes.USAGE, True, "last week's")
    assert (cli(*write.split(), file, "-y").code, tarfile.is_tarfile(file)) == (0, True)
    file.write_text("")  # as mktemp leaves it
    assert cli(*write.split(), file).code == 0


def volume(name, annotations=None, phase="Bound", **spec):
    spec = {"claimRef": {"namespace": "shop", "name": f"of-{name}"}, **spec}
    return {"metadata": {"name": name, "annotations": annotations or {}}, "spec": spec, "status": {"phase": phase}}


def store(layout, *volumes, seal=lambda value, _key: value):
    async def put():
        async with running({"store": (engine := local_engine(layout.store, SystemClock()))}):
            for one in volumes:
                key = f"/registry/persistentvolumes/{one['metadata']['name']}".encode()
                await engine.txn(TxnRequest(success=(PutRequest(key, seal(json.dumps(one).encode(), key)),)))

    asyncio.run(put())


LEFT_OUT = {
    "the volume db of the claim shop/of-db (hostPath '/srv/db')": volume("db", hostPath={"path": "/srv/db"}),
    "the volume disk of the claim shop/of-disk (csi 'ebs')": volume("disk", phase="Released", csi={"driver": "ebs"}),
    "the volume far of the claim shop/of-far (not on this machine)": volume("far", USED, local={"path": "/far"}),
}
WARNINGS = [f"warning: the backup lacks {what}" for what in LEFT_OUT]


def warnings(result):
    return [line for line in result.err.splitlines() if "the backup lacks" in line]


def test_each_volume_that_is_left_out_is_named(cli, layout, recipient):
    store(
        layout,
        volume("saved", USED, local={"path": "/saved"}),
        volume("unused", PROVISIONED, local={"path": "/unused"}),
        volume("free", claimRef=None, hostPath={"path": "/free"}),
        volume("going", USED, "Released", persistentVolumeReclaimPolicy="Delete"),
    )
    assert (cli("backup", "whole.tar").code, cli("backup", "--verify", "whole.tar").code) == (0, 0)
    assert backup_warnings(layout) == []
    store(layout, *LEFT_OUT.values())
    steps = {"backup b.tar": 4, "backup --verify b.tar": 4, "restore b.tar --data-dir copy": 0}
    steps |= {f"backup b.age -r {recipient}": 4, "backup --verify b.age -i key.txt": 4}
    for step, code in steps.items():
        result = cli(*step.split())
        assert (result.code, warnings(result)) == (code, WARNINGS), step


def test_they_are_named_in_an_earlier_archive_and_if_their_objects_are_encrypted(cli, layout, tmp_path):
    (layout.root / "encryption.yaml").write_text(ENCRYPTION)
    (cipher,) = read_encryption_config(layout.root / "encryption.yaml").ciphers_of("", "secrets")
    store(layout, *LEFT_OUT.values(), seal=lambda value, key: cipher.prefix + cipher.seal(value, key))
    write_earlier_archive(layout.root, tmp_path / "earlier.tar", "encryption.yaml")
    result = cli("backup", "--verify", "earlier.tar")
    assert (result.code, warnings(result)) == (exit_codes.INCOMPLETE, WARNINGS)


def test_a_scheduled_backup_is_kept_and_status_names_what_it_lacks(layout):
    store(layout, *LEFT_OUT.values())
    asyncio.run(back_up_if_due(layout, Schedule(), SystemClock()))
    assert len(list(layout.root.glob("backups/sextant-*"))) == 1
    assert backup_warnings(layout) == [f"the last backup lacks {'; '.join(LEFT_OUT)}"]
