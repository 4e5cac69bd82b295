"""Records what a release stores, by running it once. See ``recordings.py`` for the result.

Usage, as root: python -m tests.support.recorder VERSION TREE

TREE is a checkout of the release. It runs in namespaces that hide this machine's name, identifiers and paths.
"""

import gzip
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support import filled_systems
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, Kubectl, until
from tests.support.recordings import (
    ETCD_KEYS,
    FOLDER,
    TAR,
    WRITTEN_FILES,
    etcd_server,
    root_of,
    served_routes,
    stored_objects,
)

OBJECTS = f"""
apiVersion: v1
kind: Secret
metadata: {{name: word}}
stringData: {{word: größe}}
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: conf, labels: {{kept: "yes"}}, annotations: {{note: größe}}}}
data: {{key: one}}
binaryData: {{bytes: AP8K}}
---
apiVersion: v1
kind: Service
metadata: {{name: diary}}
spec: {{selector: {{app: diary}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: paused}}
spec:
  paused: true
  selector: {{matchLabels: {{app: paused}}}}
  template: {{metadata: {{labels: {{app: paused}}}}, spec: {{containers: [{{name: c, image: "{IMAGE}"}}]}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: diary}}
spec:
  selector: {{matchLabels: {{app: diary}}}}
  template:
    metadata: {{labels: {{app: diary}}}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {{fsGroup: 2000}}
      containers:
        - name: c
          image: "{IMAGE}"
          volumeMounts:
            - {{name: data, mountPath: /data}}
            - {{name: scratch, mountPath: /scratch}}
            - {{name: conf, mountPath: /conf}}
            - {{name: word, mountPath: /word}}
      volumes:
        - {{name: scratch, emptyDir: {{}}}}
        - {{name: conf, configMap: {{name: conf}}}}
        - {{name: word, secret: {{secretName: word}}}}
  volumeClaimTemplates:
    - metadata: {{name: data}}
      spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: guestbooks.example.com}}
spec:
  group: example.com
  scope: Namespaced
  names: {{plural: guestbooks, kind: Guestbook}}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}
"""
GUESTBOOK = "{apiVersion: example.com/v1, kind: Guestbook, metadata: {name: hall}, spec: {pages: 3, ratio: 0.5}}"
COMPOSE_FILE = f"""
services:
  db:
    image: {IMAGE}
    command: [sh, -c, "[ -e /data/row ] || echo committed >/data/row; exec httpd -f -p 8080 -h /data"]
    stop_grace_period: 1s
    ports: ["5094:8080"]
    volumes: ["data:/data"]
volumes: {{data: {{}}}}
"""
_A_CENTURY = "876000h"
_LEFT_OUT = (
    *("hello.tar", "cache", "release", "data/snapshots", "data/build-cache", "data/logs/pods"),
    *("data/run/code", "data/run/build.json", "data/run/reserve"),
)
"""Images, copies of the package or its path, and the blocks that are reserved for a full disk."""
_IDENTIFIERS = ("/etc/machine-id", "/proc/sys/kernel/random/boot_id", "/sys/class/dmi/id/product_uuid")
_INSIDE = "SEXTANT_RECORDER_INSIDE"


def main(version: str, tree: str) -> None:
    if _INSIDE not in os.environ:
        command = ["unshare", "--mount", "--net", "--uts", sys.executable, "-m", __spec__.name, version, tree]
        raise SystemExit(subprocess.run(command, env=os.environ | {_INSIDE: "1"}, check=False).returncode)
    root = root_of(version)
    secrets = hide_machine(root, Path(tree))
    cluster = Cluster(root, ["env", f"PYTHONPATH={root / 'release/src'}", "PYTHONDONTWRITEBYTECODE="])
    expected = record_cluster(cluster)
    record_etcd(cluster)
    (root / "expected.json").write_text(json.dumps(expected, indent=1, sort_keys=True))
    pack(root, FOLDER / f"{version}.tar.xz", secrets)


def hide_machine(root: Path, tree: Path) -> list[str]:
    """Give this process's namespaces a neutral name, identifiers and paths. Return what no recording may hold."""
    secrets = [str(CHECKOUT), str(tree), sys.prefix]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["hostname", "node-1"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4g", "none", root.parent], check=True)
    (root / "release").mkdir(parents=True)
    subprocess.run(["mount", "--bind", tree, root / "release"], check=True)
    for path in filter(Path.exists, map(Path, _IDENTIFIERS)):
        secrets += path.read_text().split()
        stand_in = root.parent / path.name
        stand_in.write_text("".join(letter if letter in "-\n" else "1" for letter in path.read_text()))
        subprocess.run(["mount", "--bind", stand_in, path], check=True)
    return secrets


def record_cluster(cluster: Cluster) -> dict:
    """Fill a cluster, save its snapshot and backup beside it, and return what must be read back."""
    kubectl, root = Kubectl(cluster, "default"), cluster.root
    commands = {word for word in ("backup", "snapshot", "compose") if run(cluster, word, "--help").code == 0}
    has_systems = "--with " in run(cluster, "up", "--help").out
    expected = {}
    if has_systems:
        filled_systems.configure(root)
    try:
        cluster.start("--node-name", "node-1", *["--with", ",".join(filled_systems.OPTIONAL)] * has_systems)
        filled_systems.load_image(cluster)
        kubectl.apply(OBJECTS)
        until(lambda: kubectl("apply -f -", stdin=f"---\n{GUESTBOOK}").code == 0)
        until(lambda: kubectl("exec diary-0 -- sh -c", WRITTEN_FILES).code == 0, 120)
        if "compose" in commands:
            start_project(cluster)
        if has_systems:
            expected["systems"] = filled_systems.fill(cluster, kubectl)
        expected["objects"] = stored_objects(kubectl)
        expected["routes"] = sorted(served_routes(kubectl))
        expected["token"] = kubectl.ok(f"create token default --duration={_A_CENTURY}").strip()
        for name in ("state", "images"):
            shutil.copytree(cluster.data_dir / "runtime" / name, root / "running-runtime" / name)
        if "snapshot" in commands:  # the releases before could only back up a stopped cluster
            succeed(cluster.sextant("backup", str(root / "backup.tar")))
    finally:
        cluster.stop()
    shutil.rmtree(cluster.data_dir / "runtime")  # the images, which a snapshot would hold too
    if "snapshot" in commands:
        succeed(cluster.sextant("snapshot save recorded"))
        succeed(cluster.sextant("snapshot export recorded", str(root / "snapshot.tar")))
    elif "backup" in commands:
        succeed(cluster.sextant("backup", str(root / "backup.tar")))
    return expected


def start_project(cluster: Cluster) -> None:
    file = cluster.root / "shop/compose.yaml"
    file.parent.mkdir()
    file.write_text(COMPOSE_FILE)
    succeed(run(cluster, "compose", "-f", str(file), "up", "-d"))
    until(lambda: filled_systems.fetch(cluster, "5094/row").strip() == "committed")


def record_etcd(cluster: Cluster) -> None:
    """Write keys to a store that runs on its own, and save its snapshot."""
    name = "etcd" if run(cluster, "run", "etcd", "--help").code == 0 else "store"
    takes_urls = "--listen-client-urls" in run(cluster, "run", name, "--help").out
    with etcd_server(cluster, cluster.root / "etcd", name, takes_urls=takes_urls) as etcdctl:
        for key, value in [("deleted", "x"), ("changed", "first"), *ETCD_KEYS.items()]:
            succeed(etcdctl("put", key, value))
        succeed(etcdctl("del", "deleted"))
        succeed(etcdctl("snapshot", "save", str(cluster.root / "etcd-snapshot.db")))


def pack(root: Path, archive: Path, secrets: list[str]) -> None:
    for log in (root / "data/logs").glob("*.log*"):
        log.write_bytes(b"")  # that a log exists tells that its system has run
    for file in root.glob("*.tar"):
        if file.read_bytes().startswith(b"\x1f\x8b"):  # the parts that the archives share then compress away
            file.write_bytes(gzip.decompress(file.read_bytes()))
    with tempfile.TemporaryDirectory() as scratch:
        plain = Path(scratch) / "recording.tar"
        left_out = [f"--exclude=./{name}" for name in _LEFT_OUT]
        subprocess.run([*TAR, "--create", "--sort=name", "--file", plain, "-C", root, *left_out, "."], check=True)
        content = plain.read_bytes()
        for secret in secrets:
            start = content.find(secret.encode())
            assert start < 0, f"the recording names this machine: {content[start - 700 : start + 100]!r}"
        archive.write_bytes(subprocess.run(["xz", "-9", "--stdout", plain], capture_output=True, check=True).stdout)
    sys.stdout.write(f"recorded {archive}: {archive.stat().st_size // 1000} kB\n")


def run(cluster: Cluster, *arguments: str):
    variables = {"SEXTANT_DATA_DIR": str(cluster.data_dir)}
    return cluster.run([sys.executable, "-m", "sextant", *arguments], env=variables, timeout=200)


def succeed(result) -> None:
    assert result.code == 0, result


if __name__ == "__main__":
    main(*sys.argv[1:])
