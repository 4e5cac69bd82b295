"""A busy container shows in ``kubectl top``, and an autoscaler adds a replica because of it."""

import re

import pytest

from tests.support.clusters import IMAGE, Kubectl, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster")]

BUSY = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: busy}}
spec:
  selector: {{matchLabels: {{app: busy}}}}
  template:
    metadata: {{labels: {{app: busy}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: {IMAGE}
        command: [sh, -c, "while :; do :; done"]
        resources: {{limits: {{cpu: 100m}}}}
"""


@pytest.mark.timeout(300)
def test_top_and_autoscale(pods: Kubectl) -> None:
    pods.apply(BUSY)
    pods.ok("rollout status deployment/busy --timeout=60s", timeout=70)
    name, cpu, _ = until(lambda: pods("top pods -l app=busy --no-headers").out, 60, "usage").split()
    assert 0 < int(cpu.removesuffix("m")) < 500
    assert re.fullmatch(r"\S+ +\d+m +\d+% +[1-9]\d*Mi +\d+%\s*", pods.ok("top nodes --no-headers"))
    explain = (
        f"/apis/scheduler.sextant.dev/v1/schedulerprofiles/default-scheduler/explain?namespace={pods.namespace}&"
        f"pod={name}"
    )
    assert '"summary":"is on ' in pods.ok("get --raw", explain)
    pods.ok("autoscale deployment busy --cpu-percent=2 --max=2")
    until(lambda: pods.path("hpa busy", "{.status.desiredReplicas}") == "2", 60, "a second replica")
    assert re.search(r"\d+%/2%", pods.ok("get hpa busy"))
    assert pods.path("deployment busy", "{.spec.replicas}") == "2"
