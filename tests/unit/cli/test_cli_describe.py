import re
import textwrap
import time

import pytest

from sextant._tools.cli.kubectl.describe.generic import title
from sextant._tools.cli.kubectl.describe.text import align

pytestmark = pytest.mark.slow

APP = textwrap.dedent("""
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web, labels: {app: web}}
    spec:
      replicas: 2
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec:
          containers:
          - name: c
            image: example/web:1
            ports: [{containerPort: 80}]
            env: [{name: KEY, valueFrom: {secretKeyRef: {name: keys, key: k}}}]
            readinessProbe: {httpGet: {path: /ok, port: 80}}
            resources: {requests: {cpu: 100m}}
    ---
    {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
    ---
    {apiVersion: v1, kind: Secret, metadata: {name: keys}, stringData: {k: hidden-value}}
    """)


@pytest.fixture
def app(kube, manifest):
    assert kube("apply", "-f", manifest(APP)).code == 0
    for _ in range(300):
        if kube("get", "deploy", "web", "-o", "jsonpath={.status.replicas}").out == "2":
            return
        time.sleep(0.1)
    pytest.fail("the deployment made no pods")


def test_deployment(kube, app):
    text = kube("describe", "deploy", "web").out
    assert re.search(r"^Replicas: +2 desired \| \d updated", text, re.MULTILINE)
    assert "RollingUpdateStrategy:  25% max unavailable, 25% max surge\n" in text
    assert re.search(r"^NewReplicaSet: +web-\w+ \(2/2 replicas created\)$", text, re.MULTILINE)
    assert re.search(r"Normal +ScalingReplicaSet +\d+s +\S+ +Scaled up replica set", text)


def test_pods_by_prefix_and_label(kube, app):
    text = kube("describe", "pod", "web-").out
    assert text == kube("describe", "pods", "-l", "app=web").out or text.count("Controlled By:  ReplicaSet/web-") == 2
    assert "KEY:  <set to the key 'k' of secret 'keys'>" in text
    assert re.search(r"Readiness: +http-get http://:80/ok delay=0s timeout=1s period=10s #success=1 #failure=3", text)
    assert "Tolerations:     node.kubernetes.io/not-ready:NoExecute op=Exists for 300s\n" in text
    assert not text.startswith("\n")


def test_secret_shows_sizes_only(kube, app):
    text = kube("describe", "secret", "keys").out
    assert re.search(r"^k: +12 bytes$", text, re.MULTILINE)
    assert "hidden-value" not in text
    assert "aGlkZGVu" not in text


def test_service(kube, app):
    text = kube("describe", "svc", "web").out
    assert re.search(r"^Selector: +app=web$", text, re.MULTILINE)
    assert re.search(r"^Port: +<unset>  80/TCP$", text, re.MULTILINE)
    assert re.search(r"^Endpoints: ", text, re.MULTILINE)


def test_node(kube, app):
    text = kube("describe", "node", "node-1").out
    assert re.search(r"^  Ready +True", text, re.MULTILINE)
    assert re.search(r"default +web-\S+ +100m", text)


def test_without_events(kube, app):
    assert "Events:" not in kube("describe", "svc", "web", "--show-events=false").out


def test_missing(kube):
    result = kube("describe", "deploy", "nope")
    assert (result.code, result.err) == (1, 'Error from server (NotFound): deployments.apps "nope" not found\n')


@pytest.mark.parametrize(
    ("key", "words"),
    [
        ("podIP", "Pod IP"),
        ("clusterIPs", "Cluster IPs"),
        ("uid", "UID"),
        ("apiVersion", "API Version"),
        ("a.b/c", "a.b/c"),
    ],
)
def test_titles_of_fields(key, words):
    assert title(key) == words


def test_columns_end_where_a_line_lacks_them():
    assert align(["a:\t1", "long name:\t2", "plain", "b:\t3"]) == "a:          1\nlong name:  2\nplain\nb:  3\n"
