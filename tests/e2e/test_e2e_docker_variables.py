"""A container's variables and arguments are hidden from the role ``view``, and not from the owner's ``why``."""

import json
import sys

import pytest

from tests.support.clusters import needs_node

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]

READER = """
import asyncio, json, sys
from pathlib import Path
from sextant._tools.diagnosis.apps import apps
from sextant._tools.diagnosis.collector import collect
from sextant.client.endpoint import connect
from sextant.client.kubeconfig import load_file

async def main():
    client = connect(load_file(Path(sys.argv[1])).client_config())
    snapshot = await collect(client, "sextant-docker")
    await client.close()
    print(json.dumps([[app.variables, app.words, app.container.probe("readiness")] for app in apps(snapshot)]))

asyncio.run(main())
"""


def test_only_who_may_read_secrets_sees_the_values(docker):
    def sextant(line):
        return cluster.run([sys.executable, "-m", "sextant", *line.split()], timeout=200)

    cluster = docker.cluster
    check = {"Test": ["CMD-SHELL", "true --password hunter3"]}
    container = docker.start("sleep 600; : hunter4", Env=["POSTGRES_PASSWORD=hunter$2"], Healthcheck=check)
    assert docker.exec(container, 'echo "$POSTGRES_PASSWORD"').out == "hunter$2\n"
    binding = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "onlooker"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "onlooker"}],
    }
    bound = cluster.run([sys.executable, "-m", "sextant", "apply", "-f", "-"], stdin=json.dumps(binding))
    assert bound.code == 0, bound.err
    seen = sextant("get pods,events,deployments,configmaps -A -o yaml --as onlooker")
    assert ("POSTGRES_PASSWORD" in seen.out, "hunter" in seen.out) == (True, False), seen.err
    read = cluster.run([sys.executable, "-c", READER, str(cluster.data_dir / "kubeconfig")], timeout=200)
    assert [word for word in ("hunter$2", "hunter3", "hunter4") if word not in read.out] == [], read.err
    why = sextant("why -n sextant-docker -o json --as onlooker")
    assert ("containers' variables" in why.out + why.err, "hunter" in why.out + why.err) == (True, False), why
    docker.ok("DELETE", f"/containers/{container}?force=1")
