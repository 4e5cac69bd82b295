"""A site without a network: it starts from a folder, backs itself up to SeaweedFS, and is rebuilt from there."""

import json
import shutil
import subprocess
import sys

import pytest
from pyrage import x25519

from tests.support.clusters import CHECKOUT, IMAGE, Cluster, needs_node, network_namespace, until
from tests.support.peers import needs_peer
from tests.support.s3_servers import (
    ACCESS_KEY,
    BUCKET,
    ISOLATED,
    SEAWEEDFS_URL,
    SECRET_KEY,
    s3_call,
    s3_environment,
    seaweedfs,
)

pytestmark = [*needs_node, needs_peer("weed"), pytest.mark.long, pytest.mark.timeout(900)]

FOLDER = f"s3://{BUCKET}/edge1"
WORKLOAD = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: till}}
spec:
  selector: {{matchLabels: {{app: till}}}}
  template:
    metadata: {{labels: {{app: till}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: till
          image: {IMAGE}
          command: [sleep, "100000"]
          securityContext: {{runAsUser: 0}}
          volumeMounts: [{{name: data, mountPath: /data}}]
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: sales}}}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: sales}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}
"""
EXTRA = "{apiVersion: v1, kind: ConfigMap, metadata: {name: extra, annotations: {sextant.dev/prune: 'true'}}}"


def sextant(cluster, *words, **options):
    return cluster.run([sys.executable, "-m", "sextant", *words], timeout=150, **options)


def in_pod(cluster, script):
    return until(lambda: sextant(cluster, "exec", "deploy/till", "--", "busybox", "sh", "-c", script).out, 150, script)


def has_extra(cluster):
    return "extra" in sextant(cluster, "get", "configmaps", "-o", "name").out


def test_a_site_starts_from_its_folders_and_is_rebuilt_from_an_encrypted_backup_in_s3(tmp_path, monkeypatch):
    for name, value in ISOLATED.items():
        monkeypatch.setenv(name, value)
    identity = x25519.Identity.generate()
    (key := tmp_path / "key.txt").write_text(f"{identity}\n")
    with network_namespace() as prefix, seaweedfs(old := Cluster(tmp_path / "old", prefix), tmp_path / "s3"):
        try:
            sales = run_site(old, str(identity.to_public()))
        finally:
            old.stop()
        assert old.sextant("forget", "--yes", timeout=100).code == 0
        assert sorted(path.name for path in old.data_dir.iterdir()) == ["images", "manifests"]
        new = Cluster(tmp_path / "new", prefix)
        words = ("restore", FOLDER, "--identity", str(key), "--data-dir", str(new.data_dir))
        refused = sextant(new, *words, env=s3_environment(SEAWEEDFS_URL) | {"AWS_SECRET_ACCESS_KEY": "wrong"})
        assert (refused.code, "SignatureDoesNotMatch" in refused.err) == (1, True), refused.err
        restored = sextant(new, *words, env=s3_environment(SEAWEEDFS_URL))
        assert restored.code == 0, restored.err
        try:
            new.start()
            assert in_pod(new, "busybox sha256sum /data/sales") == sales
            assert has_extra(new)
            (new.data_dir / "manifests/extra.yaml").unlink()
            until(lambda: not has_extra(new), what="the object is pruned")
        finally:
            new.stop()


def run_site(cluster, recipient):
    """Start a site, let it write and back up, and return the checksum of its data."""
    manifests, images = cluster.data_dir / "manifests", cluster.data_dir / "images"
    for folder in (manifests, images):
        folder.mkdir(parents=True)
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", images / "hello.tar"], check=True)
    (manifests / "till.yaml").write_text(WORKLOAD)
    (manifests / "extra.yaml").write_text(EXTRA)
    cluster.start("--only", "node", "--port", "6443", "--node-name", "edge1")
    sales = in_pod(cluster, "busybox head -c 20000000 /dev/urandom >/data/sales && busybox sha256sum /data/sales")
    login = {"endpoint": SEAWEEDFS_URL, "access_key": ACCESS_KEY, "secret_key": SECRET_KEY}
    schedule = {"directory": FOLDER, "keep": 1, "recipients": [recipient], "s3": login}
    (cluster.data_dir / "backup.yaml").write_text(json.dumps(schedule))
    (manifests / "extra.yaml").write_text("{")
    shutil.copy(manifests / "till.yaml", images / "wrong.tar")
    said = ("warning: error parsing manifests/extra.yaml", "warning: images/wrong.tar is not loaded")
    until(lambda: all(map(cluster.sextant("status").err.__contains__, said)), what="status names both files")
    assert has_extra(cluster)
    (manifests / "extra.yaml").write_text(EXTRA)
    (images / "wrong.tar").unlink()
    until(lambda: "last_success" in sextant(cluster, "get", "--raw", "/metrics").out, 180, "a scheduled backup")
    [first] = [item["Key"] for item in s3_call(cluster, "list_objects_v2")["Contents"]]
    assert s3_call(cluster, "create_multipart_upload", Key=first.replace("-000001-", "-000002-"))
    uploaded = cluster.sextant("backup", FOLDER, "--keep", "1", timeout=100)
    assert (uploaded.code, "warning: cannot" in uploaded.err) == (0, False), uploaded.err
    [second] = [item["Key"] for item in s3_call(cluster, "list_objects_v2")["Contents"]]
    assert ("-000002-" in second, second.endswith(".tar.gz.age")) == (True, True)
    assert not s3_call(cluster, "list_multipart_uploads").get("Uploads")
    return sales
