"""A cluster traces itself: one trace leads from ``apply`` to the running container."""

import sys

import pytest

from tests.support.clusters import IMAGE, Kubectl, needs_kubectl, needs_node, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.xdist_group("node-cluster-tools")]

DEPLOYMENT = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: traced}}
spec:
  selector: {{matchLabels: {{app: traced}}}}
  template:
    metadata: {{labels: {{app: traced}}}}
    spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: traced, image: "{IMAGE}"}}]}}
"""
GET = """
import http.client, sys
connection = http.client.HTTPConnection("127.0.0.1", 16686)
connection.request("GET", sys.argv[1])
print(connection.getresponse().read().decode())
"""


@pytest.mark.timeout(300)
def test_one_trace_from_apply_to_the_running_container(pods: Kubectl) -> None:
    def ask(query):
        return pods.cluster.run([sys.executable, "-c", GET, f"/api/v1/{query}"]).json

    def traces():
        return ask("traces?q=StartContainer+traced")["traces"]

    def steps_with_parents():
        spans = ask(f"trace?trace_id={trace['trace_id']}")["spans"]
        steps = {span["span_id"]: span["name"].partition(" traced")[0] for span in spans}
        return {(span["service"], steps[span["span_id"]], steps.get(span["parent_id"])) for span in spans}

    pods.apply(DEPLOYMENT)
    (trace,) = until(traces, 120)
    expected = {
        ("apiserver", "Create ReplicaSet", "Create Deployment"),
        ("apiserver", "Create Pod", "Create ReplicaSet"),
        ("kubelet", "RunPodSandbox", "Create Pod"),
        ("kubelet", "CreateContainer", "Create Pod"),
        ("kubelet", "StartContainer", "Create Pod"),
    }
    until(lambda: steps_with_parents() >= expected, what="the spans of both processes, which export independently")
    assert [found["name"] for found in traces()] == ["Create Deployment traced"]
