"""With no set-up, a browser reaches pods, and what pods send to the collector can be queried."""

import json
import subprocess
import sys
import time

import bcrypt
import pytest

from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.ingresses import AUTHORITY, certificate, ingress, secret
from tests.support.meshes import needs_envoy

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.timeout(400), pytest.mark.xdist_group("way-in")]

INGRESS = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
    - host: shop.example
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: hello, port: {number: 80}}}}]}
"""


@pytest.fixture(scope="module")
def hello(tmp_path_factory):
    root = tmp_path_factory.mktemp("way-in")
    with network_namespace() as prefix:
        cluster = Cluster(root, prefix)
        try:
            cluster.start("--node-name", "node-1")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar"], check=True)
            assert cluster.sextant("image load", str(root / "hello.tar")).code == 0
            kubectl = Kubectl(cluster, "default")
            kubectl.apply((CHECKOUT / "examples/01-hello/hello.yaml").read_text().replace("replicas: 3", "replicas: 1"))
            kubectl.ok("wait --for=condition=Available deployment/hello --timeout=120s", timeout=130)
            cluster.sextant("status")
            assert "loading the mesh" not in (cluster.data_dir / "logs/mesh.log").read_text()
            yield kubectl
        finally:
            cluster.stop()


def get(hello, url, *flags):
    return hello.cluster.run(["curl", "-sf", "-m", "5", "--noproxy", "*", *flags, url]).out


def send(hello, address, signal, body):
    header = "--header=content-type:application/json"
    hello.ok(
        "exec deploy/hello -- wget -q -O -", header, f"--post-data={json.dumps(body)}", f"http://{address}/v1/{signal}"
    )


def test_a_load_balancer_has_an_address_and_a_local_port(hello):
    hello.ok("expose deployment hello --name=door --type=LoadBalancer --port=80 --target-port=8080")
    address = until(lambda: hello.path("service/door", "{.status.loadBalancer.ingress[0].ip}"))
    for url in (f"http://{address}", "http://127.0.0.1:8080"):
        assert until(lambda url=url: get(hello, url)).startswith("Hello from hello-")


@needs_envoy[0]
def test_an_ingress_without_a_class_is_served_under_its_name(hello):
    hello.apply(INGRESS)
    for host in ("shop.localhost:8880", "shop.default.localhost:8880", "shop.example"):
        answer = until(lambda host=host: get(hello, "http://127.0.0.1:8880/", "-H", f"Host: {host}"), 240)
        assert answer.startswith("Hello from hello-")
    assert get(hello, "http://127.0.0.1:8880/", "-H", "Host: other.localhost") == ""


@needs_envoy[0]
@pytest.mark.long
def test_an_ingress_of_a_chart_is_served_with_its_own_certificate_and_passwords(hello, tmp_path):
    site = ingress(host="a.test", to="hello", tls="cert", by="nginx", auth_type="basic", auth_secret="users")
    users = secret("users", {"auth": "ann:" + bcrypt.hashpw(b"open", bcrypt.gensalt(4)).decode()})
    for manifest in (site, users, certificate("cert")):
        hello.apply(json.dumps(manifest))
    (tmp_path / "roots.pem").write_text(AUTHORITY.roots)
    flags = ["--location-trusted", "--cacert", str(tmp_path / "roots.pem"), "--connect-to", "::127.0.0.1:"]
    answer = until(lambda: get(hello, "http://a.test:8880/", *flags, "-u", "ann:open"), 240)
    assert answer.startswith("Hello from hello-")
    assert get(hello, "https://a.test:8843/", *flags, "-u", "ann:shut", "-w", "%{http_code}") == "401"
    until(lambda: "served at https://a.test:8843" in hello.ok("describe ingress site"))


def test_a_pods_span_gets_the_pods_attributes(hello):
    now, trace = time.time_ns(), "5b8efff798038103d269b633813fc60c"
    span = {
        "traceId": trace,
        "spanId": "eee19b7ec3c1b174",
        "name": "buy",
        "startTimeUnixNano": now,
        "endTimeUnixNano": now,
    }
    send(hello, "otel-collector.kube-system:4318", "traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
    pod = hello.path("pods", "{.items[0].metadata.name}")
    until(lambda: pod in get(hello, f"http://127.0.0.1:16686/api/v1/trace?trace_id={trace}"))


def test_a_metric_sent_to_the_hosts_address_can_be_queried(hello):
    metric = {"name": "queue_depth", "gauge": {"dataPoints": [{"timeUnixNano": time.time_ns(), "asInt": 7}]}}
    host = hello.path("pods", "{.items[0].status.hostIP}")
    send(hello, f"{host}:4318", "metrics", {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]})
    (series,) = until(
        lambda: json.loads(get(hello, "http://127.0.0.1:9090/api/v1/query?query=queue_depth"))["data"]["result"]
    )
    assert (series["metric"]["k8s_deployment_name"], series["value"][1]) == ("hello", "7")
