"""A cluster that a release ran goes on with today's code: objects, keys, images, volumes and routes."""

import subprocess
import sys

import pytest

from tests.support.clusters import IMAGE, Cluster, Kubectl, Lines, needs_kubectl, needs_node, network_namespace, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(600)]

OBJECTS = f"""
apiVersion: v1
kind: Secret
metadata: {{name: word}}
stringData: {{word: größe}}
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
      containers: [{{name: c, image: "{IMAGE}", volumeMounts: [{{name: data, mountPath: /data}}]}}]
  volumeClaimTemplates:
    - metadata: {{name: data}}
      spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
"""


def stored(kubectl):
    """The bundled systems' CRDs are left out: an upgrade removes them, and ``routes`` shows that their kinds stay."""
    items = kubectl.get("secrets,statefulsets,pvc,pv,guestbooks,deployments,replicasets,services")["items"]
    items.append(kubectl.get("crd/guestbooks.example.com"))
    return {item["metadata"]["uid"]: (item.get("spec"), item.get("data")) for item in items}


def routes(kubectl):
    return {*kubectl.ok_json("get --raw /")["paths"], *kubectl.ok("api-resources -o name").split()}


@pytest.fixture
def empty_disk(tmp_path):
    """The first release starts no pod on a disk with less than a tenth free, however large that is."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4g,mode=700", "none", tmp_path], check=True)
    yield
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


@pytest.mark.usefixtures("empty_disk")
def test_the_data_directory_and_the_operator_of_each_release_go_on(each_release, tmp_path):
    examples = each_release / "examples"
    with network_namespace() as prefix:
        old, new = Cluster(tmp_path, [*prefix, "env", f"PYTHONPATH={each_release / 'src'}"]), Cluster(tmp_path, prefix)
        kubectl = Kubectl(new, "default")
        try:
            old.start("--node-name", "node-1")
            assert new.run([sys.executable, str(examples / "01-hello/build"), str(tmp_path / "hello.tar")]).code == 0
            assert old.sextant("image load", str(tmp_path / "hello.tar")).code == 0
            kubectl.apply(OBJECTS)
            with new.running([sys.executable, str(examples / "02-operator/guestbook_operator.py")]) as operator:
                said = Lines(operator, operator.stderr)
                until(lambda: kubectl("apply -f", str(examples / "02-operator/guestbook.yaml")).code == 0, 60)
                waited = kubectl("wait --for=condition=Ready guestbooks --all --timeout=60s", timeout=70)
                assert waited.code == 0, (said.seen, kubectl("describe guestbooks,deploy,pods").out, old.logs())
            until(lambda: kubectl("exec diary-0 -- sh -c 'echo kept >/data/page'").code == 0, 60)
            objects, served, token = stored(kubectl), routes(kubectl), kubectl.ok("create token default").strip()
        finally:
            old.stop()
        try:
            new.start()  # every system, as some routes depend on them
            until(lambda: kubectl("exec diary-0 -- cat /data/page").out == "kept\n", 60)
            now = stored(kubectl)
            assert {uid: now.get(uid) for uid in objects} == objects
            assert served - routes(kubectl) == set()
            review = f"{{apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {{token: {token}}}}}"
            assert kubectl.ok_json("create -o json -f -", stdin=f"---\n{review}")["status"]["authenticated"]
        finally:
            new.stop()
