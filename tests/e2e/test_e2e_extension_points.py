"""The examples of the page on extension points, as one package of a third party under ``sextant up``."""

import re
import urllib.request

import pytest

from sextant._tools.testkit.ports import free_port
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, until

pytestmark = [*needs_kubectl, pytest.mark.slow, pytest.mark.timeout(300)]

POD = """
apiVersion: v1
kind: Pod
metadata: {name: p, annotations: {example.com/kernel: "9."}}
spec: {tolerations: [{operator: Exists}], containers: [{name: c, image: i}]}
---
{apiVersion: v1, kind: Node, metadata: {name: a}, status: {capacity: {pods: "9"}}}
"""
BUOY = "---\n{apiVersion: example.com/v1, kind: Buoy, metadata: {name: north}, spec: {colour: red}}"


def install(site):
    sections = [
        one
        for one in (CHECKOUT / "docs/reference/extension-points.md").read_text().split("\n## ")
        if "coast:" in one or one.startswith(("Systems", "Programs"))
    ]
    page = "".join(sections)
    (info := site / "coast-1.dist-info").mkdir(parents=True)
    (site / "coast.py").write_text("\n".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)))
    (info / "METADATA").write_text("Name: coast\nVersion: 1\n")
    points = [" = ".join(point) for point in re.findall(r'"(\S+)" = "(coast:\w+)"', page)]
    (info / "entry_points.txt").write_text("\n".join(["[sextant.factories]", *points]))


def test_one_package_adds_a_system_a_program_a_controller_a_rule_and_a_scheduler_plug_in(tmp_path, monkeypatch):
    install(tmp_path / "site")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"), prepend=":")
    cluster, port = Cluster(tmp_path), free_port()
    kubectl = Kubectl(cluster, "default")
    cluster.data_dir.mkdir(mode=0o700)
    (cluster.data_dir / "lighthouse.yaml").write_text(f"port: {port}")
    try:
        cluster.start("--only", "lighthouse", "--port", str(free_port()))
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz") as reply:
            assert reply.read() == b"ok"
        assert "in use" in cluster.sextant(f"run lamp {port}").err

        until(lambda: kubectl("apply -f -", stdin=BUOY).code == 0, 60)
        until(lambda: kubectl("get configmap north -o jsonpath={.data.colour}").out == "red", 60)

        kubectl.ok("label namespace default team=coast")
        assert "the label team is required" in kubectl.fails("create configmap stray")

        kubectl.apply(POD)
        until(lambda: "1 node(s) had another kernel" in kubectl.path("pod/p", "{.status.conditions}"), 60)
    finally:
        cluster.stop()
