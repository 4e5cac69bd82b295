"""Today's code opens whole what each release has stored: its data directory, a backup and a snapshot.

The recordings are described in ``tests/support/recordings.py``.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._shared.foundation.records import from_record
from sextant._systems.containers.runtime.image.store import Image
from sextant._systems.containers.runtime.pods.state import State
from tests.support import filled_systems
from tests.support.clusters import Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.recordings import (
    ETCD_KEYS,
    VERSIONS,
    etcd_server,
    renew_authorities,
    root_of,
    served_routes,
    stored_objects,
    unpack,
)

pytestmark = [
    *needs_kubectl,
    *needs_node,
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.xdist_group("recorded"),
]

WITH_BACKUP = VERSIONS[1:]
WITH_SNAPSHOT = VERSIONS[3:]
WITH_PROJECT = VERSIONS[4:]


class Recorded(Cluster):
    """A cluster at the path where a release ran. This process sees that folder as ``folder``."""

    folder: Path
    version: str
    expected: dict

    def logs(self):
        return Cluster(self.folder).logs()


@pytest.fixture
def recorded(version, tmp_path):
    root = root_of(version)
    script = f"mount -t tmpfs none {root.parent} && mkdir {root} && mount --bind {tmp_path} {root} && echo && read end"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with network_namespace() as prefix, subprocess.Popen(["unshare", "--mount", "sh", "-c", script], **pipes) as holder:
        assert holder.stdout.readline() == b"\n"
        cluster = Recorded(root, [*prefix, f"--mount=/proc/{holder.pid}/ns/mnt"])
        cluster.folder, cluster.version, cluster.expected = tmp_path, version, unpack(version, tmp_path)
        yield cluster
        cluster.stop()


def keep_old_telemetry(data):
    """Lengthen the retention of samples and traces, so that a recording never expires."""
    with (data / "metrics.yaml").open("a") as file:
        file.write("storage: {tsdb: {retention: {time: 100y}}}\n")
    collector = data / "telemetry.yaml"
    text = collector.read_text()
    assert text.count("\n  explorer:\n") == 1
    collector.write_text(text.replace("\n  explorer:\n", "\n  explorer:\n    retention: 876000h\n"))


def assert_objects_and_keys(cluster):
    kubectl, expected = Kubectl(cluster, "default"), cluster.expected
    now = stored_objects(kubectl)
    assert {uid: now.get(uid) for uid in expected["objects"]} == expected["objects"]
    if "systems" in expected:
        now = filled_systems.stored(kubectl)
        assert {uid: now.get(uid) for uid in expected["systems"]["objects"]} == expected["systems"]["objects"]
        assert (cluster.folder / "data/mesh/ca-cert.pem").read_text() == expected["systems"]["root"]
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": expected["token"]}}
    assert kubectl.ok_json("create -o json -f -", stdin=json.dumps(review))["status"]["authenticated"]
    assert kubectl.ok("get deployments,jobs,services -A -l sextant.dev/facade-of -o name") == ""
    if cluster.version in WITH_PROJECT:
        kubectl.ok("get service db --namespace dev-shop")


def assert_volume_files(cluster):
    volumes = cluster.folder / "data/node/volumes"
    (page,) = volumes.glob("pvc-*/page")
    owned = page.with_name("sub") / "file"
    assert (page.read_text(), page.stat().st_mode & 0o777) == ("kept\n", 0o600)
    assert (owned.read_text(), owned.stat().st_uid, owned.stat().st_gid) == ("owned\n", 70, 2000)
    assert page.with_name("link").readlink() == Path("page")
    rows = [path.read_text() for path in volumes.rglob("row")]
    assert rows == ["committed\n"] * (cluster.version in WITH_PROJECT)


def assert_restored(cluster):
    """Check what a backup and a snapshot both hold. The registry's blobs are those of the recorded data directory."""
    assert_volume_files(cluster)
    for file in filter(Path.is_file, (cluster.folder / "original/registry").rglob("blobs/**/*")):
        restored = cluster.folder / "data" / file.relative_to(cluster.folder / "original")
        assert restored.read_bytes() == file.read_bytes()
    renew_authorities(cluster.folder / "data")
    cluster.start("--only", "control-plane")
    assert_objects_and_keys(cluster)


@pytest.mark.parametrize("version", VERSIONS)
def test_a_data_directory(recorded):
    kubectl, data = Kubectl(recorded, "default"), recorded.folder / "data"
    assert_volume_files(recorded)
    renew_authorities(data)
    if "systems" in recorded.expected:
        keep_old_telemetry(data)
    recorded.start()
    filled_systems.load_image(recorded, recorded.folder)
    assert_objects_and_keys(recorded)
    assert set(recorded.expected["routes"]) - served_routes(kubectl) == set()
    read = "exec diary-0 -- cat /data/link /data/sub/file /scratch/note /conf/key /word/word"
    assert until(lambda: kubectl(read).out, 120, "the pod") == "kept\nowned\nscratched\nonegröße"
    assert kubectl.ok("exec diary-0 -- busybox stat -f -c %T /word/word") == "tmpfs\n"
    if "systems" in recorded.expected:
        filled_systems.assert_served(recorded, recorded.expected["systems"], recorded.folder)
    kubectl.ok("patch pvc data-diary-0 -p", '{"spec": {"resources": {"requests": {"storage": "2Mi"}}}}')
    until(lambda: kubectl.path("pvc data-diary-0", "{.status.capacity.storage}") == "2Mi")
    recorded.stop()
    assert list(data.glob("node/pods/**/word/word")) == [], "releases up to 0.2.0 wrote Secrets to the disk"


@pytest.mark.parametrize("version", WITH_BACKUP)
def test_a_backup(recorded):
    (recorded.folder / "data").rename(recorded.folder / "original")
    restored = recorded.sextant("restore", str(recorded.root / "backup.tar"))
    assert restored.code == 0, restored.err
    assert_restored(recorded)


@pytest.mark.parametrize("version", WITH_SNAPSHOT)
def test_a_snapshot(recorded):
    (recorded.folder / "data").rename(recorded.folder / "original")
    for command in (f"snapshot import old {recorded.root}/snapshot.tar", "snapshot restore old --yes"):
        done = recorded.sextant(command)
        assert done.code == 0, done.err
    assert_restored(recorded)


@pytest.mark.parametrize("version", VERSIONS)
def test_the_directory_and_a_snapshot_of_a_store_on_its_own(version, tmp_path):
    unpack(version, tmp_path)
    cluster = Cluster(tmp_path)
    saved, restored = str(tmp_path / "etcd-snapshot.db"), tmp_path / "restored"
    done = cluster.run(
        [sys.executable, "-m", "sextant", "store", "snapshot", "restore", saved, f"--data-dir={restored}"]
    )
    assert done.code == 0, done.err
    for directory in (tmp_path / "etcd", restored):
        with etcd_server(cluster, directory) as etcdctl:
            lines = etcdctl("get", "", "--prefix").lines
            assert dict(zip(lines[::2], lines[1::2], strict=True)) == ETCD_KEYS
            assert etcdctl("get", "changed", "--rev=3").lines == ["changed", "first"]


@pytest.mark.parametrize("version", VERSIONS)
def test_the_records_of_a_running_runtime(version, tmp_path):
    unpack(version, tmp_path)
    runtime = tmp_path / "running-runtime"
    state = State(runtime)
    images = {path.stem: from_record(Image, json.loads(path.read_text())) for path in runtime.glob("images/*.json")}
    for folder, loaded in (
        ("state/sandboxes", state.sandboxes),
        ("state/containers", state.containers),
        ("images", images),
    ):
        records = {path.stem: json.loads(path.read_text()) for path in runtime.glob(f"{folder}/*.json")}
        assert records
        assert {key: {name: getattr(loaded[key], name) for name in one} for key, one in records.items()} == records
