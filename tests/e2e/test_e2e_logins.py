"""Private images on a real node: the user's login for commands, and the machine's for pods."""

import json
import sys

import bcrypt
import pytest

from tests.support.clusters import needs_kubectl, needs_node, until
from tests.support.registry_mocks import docker_config
from tests.support.runtimes import busybox_archive

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster"), pytest.mark.timeout(400)]
HOST = "localhost:5039"
SEXTANT = [sys.executable, "-m", "sextant"]


def pod(name, tag):
    container = {"name": "main", "image": f"{HOST}/private:{tag}", "command": ["sleep", "600"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}, indent=2)


def test_private_images(node_cluster, pods, tmp_path):
    def as_user(*arguments):
        return node_cluster.run([*SEXTANT, *map(str, arguments)], timeout=120, env={"DOCKER_CONFIG": str(tmp_path)})

    (tmp_path / "users").write_bytes(b"me:" + bcrypt.hashpw(b"secret", bcrypt.gensalt(4)))
    (project := tmp_path / "project").joinpath("k8s").mkdir(parents=True)
    (project / "k8s/pod.yaml").write_text(pod("by-dev", "latest"))
    docker_config(tmp_path, {HOST: "me:secret"})
    archive, data = busybox_archive(tmp_path / "image.tar"), f"--data-dir={node_cluster.data_dir}"
    options = [f"--directory={tmp_path / 'registry'}", f"--htpasswd={tmp_path / 'users'}", "--port=5039"]
    with node_cluster.running([*SEXTANT, "run", "registry", *options]):
        until(lambda: as_user("image", "push", archive, f"{HOST}/private:1").code == 0)
        for tag in ("latest", "2"):
            assert as_user("image", "push", archive, f"{HOST}/private:{tag}").code == 0
        assert "no basic auth credentials" in node_cluster.sextant("image pull", f"{HOST}/private:1").err
        assert as_user("image", "pull", f"{HOST}/private:1", data).out.startswith("pulled ")
        deployed = as_user("dev", project, "--once", "--no-install", f"--namespace={pods.namespace}", data)
        assert (deployed.code, "with your login" in deployed.err) == (0, True), deployed.err
        docker_config(node_cluster.data_dir / "node", {HOST: "me:secret"})
        try:
            pods.apply(pod("by-machine", "2"))
            until(lambda: pods.path("pod/by-machine", "{.status.phase}") == "Running")
        finally:
            (node_cluster.data_dir / "node/config.json").unlink()
