"""The official Python client's streams against a running container."""

import sys
from pathlib import Path

import pytest

from tests.support.clusters import IMAGE, Kubectl, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster")]
pytest.importorskip("kubernetes")


def test_exec_logs_and_port_forward(pods: Kubectl) -> None:
    pods.ok(f"run web --image={IMAGE}")
    pods.ok("wait --for=condition=Ready pod/web --timeout=60s")
    until(lambda: pods.ok("logs web"), what="the first line")
    program = str(Path(__file__).with_name("python_client_streams.py"))
    done = pods.cluster.run([sys.executable, program, str(pods.cluster.kubeconfig), pods.namespace, "web"], timeout=40)
    assert done.code == 0, done.err
    found = done.json
    assert sorted(found["exec"].split()) == ["err", "out"]
    assert (found["interactive"], found["code"]) == ("got typed\n", 3)
    assert found["log"].startswith("hello: web serves on port 8080")
    assert found["followed"].startswith("hello: web")
    assert "Hello from web" in found["page"]
    assert not found["error"]
