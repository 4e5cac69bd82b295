"""The scheduler's reasons on a running cluster."""

import json

import pytest

pytestmark = pytest.mark.slow

PICKY = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: picky}
spec:
  replicas: 2
  selector: {matchLabels: {app: picky}}
  template:
    metadata: {labels: {app: picky}}
    spec:
      nodeSelector: {disk: ssd}
      containers: [{name: c, image: i}]
"""


def test_manifests_are_tried_before_they_are_applied(kube, tmp_path):
    file = tmp_path / "picky.yaml"
    file.write_text(PICKY)
    picky = kube("whatif", "apply", "-f", file)
    assert picky.code == 1
    assert "nowhere" in picky.out
    assert "node(s) didn't match Pod's node affinity/selector" in picky.out
    file.write_text(PICKY.replace("nodeSelector: {disk: ssd}", "nodeSelector: {}"))
    fine = kube("whatif", "apply", "-f", file)
    assert (fine.code, fine.err) == (0, "2 of 2 pods find a place\n")


def test_a_waiting_pod_is_explained_node_by_node(kube, tmp_path):
    file = tmp_path / "pod.yaml"
    text = (
        "{apiVersion: v1, kind: Pod, metadata: {name: lost}, spec: {nodeSelector: {disk: ssd}, containers: [{name: "
        "c, image: i}]}}"
    )
    file.write_text(text)
    assert kube("apply", "-f", file).code == 0
    found = kube("explain", "pod", "lost")
    assert found.out.startswith("pod default/lost waits for a node\n")
    assert "NodeAffinity: node(s) didn't match Pod's node affinity/selector" in found.out
    (verdict,) = json.loads(kube("explain", "pods/lost", "-o", "json").out)
    assert verdict["refused_by"] == "NodeAffinity"
    assert kube("delete", "pod", "lost", "--now").code == 0
    assert "not found" in kube("explain", "pod", "lost").err
