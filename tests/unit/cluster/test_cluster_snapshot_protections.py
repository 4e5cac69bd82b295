"""A restore takes back no protection, and a snapshot names the volumes that it lacks."""

import base64
import json

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._cluster.snapshots.restoring import restore_snapshot
from sextant._cluster.snapshots.saving import Contents, save_snapshot
from sextant._shared.foundation.files.trees import remove_path
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from tests.unit.cli.test_cli_backup_defaults import LEFT_OUT, store
from tests.unit.cluster.test_cluster_snapshots import cluster, no_containers, without_syncfs  # noqa: F401 - a fixture

pytestmark = pytest.mark.slow

RESTRICTING = ["admission.yaml", "audit-policy.yaml", "node/seccomp/profiles/a.json"]
FILES = [*RESTRICTING, "authentication.yaml", "confinement.yaml", "history.yaml"]
FILES += ["kubelet.yaml", "runtime.toml", "telemetry.yaml"]


def write(layout, text):
    for name in FILES:
        if text:
            (layout.root / name).parent.mkdir(parents=True, exist_ok=True)
            (layout.root / name).write_text(text)
        else:
            (layout.root / name).unlink(missing_ok=True)
    if not text:
        remove_path(layout.root / "node/seccomp")


def texts(layout):
    return {name: (layout.root / name).read_text() for name in FILES if (layout.root / name).exists()}


@pytest.mark.parametrize("saved", ["", "# saved"])
def test_the_present_files_stay_and_are_named(tmp_path, capsys, saved):
    write(layout := cluster(tmp_path), saved)
    save_snapshot(layout, "good")
    write(layout, "# later")
    restore_snapshot(layout, "good", no_containers)
    assert texts(layout) == dict.fromkeys(FILES, "# later")
    assert capsys.readouterr().err.count("protects the cluster") == len(FILES)


def test_a_deleted_file_returns_only_if_it_restricts_or_there_is_no_cluster(tmp_path):
    write(layout := cluster(tmp_path / "here"), "# saved")
    save_snapshot(layout, "good")
    write(layout, "")
    restore_snapshot(layout, "good", no_containers)
    assert list(texts(layout)) == RESTRICTING
    layout.snapshots.rename((fresh := Layout(tmp_path / "there").create()).snapshots)
    restore_snapshot(fresh, "good", no_containers)
    assert list(texts(fresh)) == FILES


def test_each_other_settings_file_that_changes_is_named(tmp_path, capsys):
    def put(text, *names):
        for name in names:
            (layout.root / name).parent.mkdir(parents=True, exist_ok=True)
            (layout.root / name).write_text(text)

    layout = cluster(tmp_path)
    edited = ("registry.yaml", "mesh/config.yaml", "certs.d/a/hosts.toml")
    put("# saved", *edited, "scheduler.yaml", "node/seccomp/a.json")
    save_snapshot(layout, "good")
    put("# later", *edited, "inference.yaml")
    capsys.readouterr()
    restore_snapshot(layout, "good", no_containers)
    assert {line.split(": ")[1] for line in capsys.readouterr().err.splitlines() if line.startswith("warning")} == {
        *(f"{name} is replaced with the snapshot's" for name in ("registry.yaml", "mesh/config.yaml", "certs.d")),
        "inference.yaml is deleted, as the snapshot has none",
    }


def encrypt(layout, resource, *names, kind="aesgcm", salt=""):
    keys = [{"name": name, "secret": base64.b64encode((name + salt).ljust(32).encode()).decode()} for name in names]
    config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    config["resources"] = [{"resources": [resource], "providers": [{kind: {"keys": keys}}]}]
    (layout.root / "encryption.yaml").write_text(json.dumps(config))


def key_names(layout, plural):
    ciphers = read_encryption_config(layout.root / "encryption.yaml").ciphers_of("", plural)
    return [cipher.prefix.decode().rstrip(":").rpartition(":")[2] or "identity" for cipher in ciphers]


@pytest.mark.parametrize(
    ("saved", "later", "of_secrets", "of_configmaps"),
    [
        ((), ("secrets", "new"), ["new", "identity"], []),
        (("secrets", "old"), ("secrets", "new"), ["new", "old"], []),
        (("*.*", "old"), ("secrets", "new"), ["new", "old"], ["old"]),
        (("secrets", "old"), ("*.", "new"), ["new", "old"], ["new", "identity"]),
    ],
)
def test_the_present_key_encrypts_and_the_saved_ones_decrypt(tmp_path, saved, later, of_secrets, of_configmaps):
    layout = cluster(tmp_path)
    if saved:
        encrypt(layout, *saved)
    save_snapshot(layout, "good")
    encrypt(layout, *later)
    restore_snapshot(layout, "good", no_containers)
    assert (key_names(layout, "secrets"), key_names(layout, "configmaps")) == (of_secrets, of_configmaps)
    assert (layout.root / "encryption.yaml").stat().st_mode & 0o777 == 0o600


def test_a_file_that_has_all_keys_is_not_rewritten(tmp_path):
    encrypt(layout := cluster(tmp_path), "secrets", "old")
    save_snapshot(layout, "good")
    encrypt(layout, "secrets", "new", "old")
    before = (layout.root / "encryption.yaml").read_text()
    restore_snapshot(layout, "good", no_containers)
    assert (layout.root / "encryption.yaml").read_text() == before


def test_keys_that_cannot_be_told_apart_are_refused(tmp_path):
    encrypt(layout := cluster(tmp_path), "secrets", "key1", kind="aescbc")
    save_snapshot(layout, "good")
    encrypt(layout, "secrets", "key1", kind="aescbc", salt="other")
    with pytest.raises(SnapshotError, match=r"'key1'.*move .*encryption\.yaml away"):
        restore_snapshot(layout, "good", no_containers)


def test_saving_names_the_volumes_that_are_left_out(tmp_path, capsys):
    store(layout := cluster(tmp_path), *LEFT_OUT.values())
    save_snapshot(layout, "state", contents=Contents.STATE)
    save_snapshot(layout, "good")
    assert capsys.readouterr().err.splitlines() == [f"warning: the snapshot lacks {what}" for what in LEFT_OUT]
