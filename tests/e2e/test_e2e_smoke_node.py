"""Smoke tests of the tools that run real containers."""

import json
import sys

import pytest

from tests.support.clusters import IMAGE, needs_node, until

pytestmark = [*needs_node, pytest.mark.quick, pytest.mark.xdist_group("node-cluster"), pytest.mark.timeout(400)]


def write_project(folder, port):
    folder.mkdir()
    web = {"image": IMAGE, "ports": [f"{port}:8080"], "stop_grace_period": "1s"}
    (folder / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))
    return folder


def sextant(cluster, folder, line):
    place = ["env", f"--chdir={folder}", f"SEXTANT_DATA_DIR={cluster.data_dir}"]
    done = cluster.run([*place, sys.executable, "-m", "sextant", *line.split()], timeout=240)
    assert done.code == 0, done.err
    return done


def is_served(cluster, port):
    reply = cluster.run(["curl", "--silent", "--max-time", "5", "--noproxy", "*", f"http://localhost:{port}"])
    return reply.out.startswith("Hello from")


def test_dev_serves_a_project_and_deletes_it(node_cluster, tmp_path):
    folder = write_project(tmp_path / "smoke-dev", 5071)
    assert sextant(node_cluster, folder, "dev --no-install --once").lines[-1] == "http://localhost:5071"
    assert is_served(node_cluster, 5071)
    sextant(node_cluster, folder, "dev --no-install --delete")
    until(lambda: not is_served(node_cluster, 5071))


def test_compose_brings_a_project_up_and_down(node_cluster, tmp_path):
    folder = write_project(tmp_path / "smoke-compose", 5072)
    sextant(node_cluster, folder, "compose --no-install up --detach")
    until(lambda: is_served(node_cluster, 5072))
    sextant(node_cluster, folder, "compose --no-install down")
    assert not is_served(node_cluster, 5072)
