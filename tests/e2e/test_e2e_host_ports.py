"""A tenant's Services and pods, and a machine on the LAN, against a running cluster. Each has a network of its own."""

import json
import re
import signal
import subprocess
import sys
import time
from urllib.parse import quote

import pytest

from tests.support.agent_restart import check_service_outlasts_the_agent
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.xdist_group("host-ports"), pytest.mark.timeout(600)]

NODE, NEIGHBOUR, UPSTREAM = "192.0.2.1", "192.0.2.2", 7001
TIMED_OUT = 28


@pytest.fixture(scope="module")
def neighbour():
    with network_namespace() as prefix:
        yield prefix


@pytest.fixture(scope="module")
def kubectl(tmp_path_factory, neighbour):
    with network_namespace() as prefix:
        near = f"ip link add lan type veth peer lan netns {neighbour[1].removeprefix('--net=')}"
        near += f" && ip addr add {NODE}/24 dev lan && ip link set lan up"
        far = f"ip addr add {NEIGHBOUR}/24 dev lan && ip link set lan up && ip route add default via {NODE}"
        for side, script in ((prefix, near), (neighbour, far)):
            subprocess.run([*side, "sh", "-c", script], check=True)
        cluster = Cluster(tmp_path_factory.mktemp("host-ports"), prefix)
        cluster.data_dir.mkdir()
        (cluster.data_dir / "registry.yaml").write_text(f"python_upstream: http://127.0.0.1:{UPSTREAM}/simple")
        try:
            cluster.start("--only", "node,telemetry,metrics")
            archive = cluster.root / "hello.tar"
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
            assert cluster.sextant("image load", str(archive)).code == 0
            kubectl = Kubectl(cluster, "default")
            kubectl.apply((CHECKOUT / "examples/01-hello/hello.yaml").read_text().replace("replicas: 3", "replicas: 1"))
            kubectl.ok("wait --for=condition=Available deployment/hello --timeout=240s", timeout=250)
            yield kubectl
        finally:
            cluster.stop()


def curl(prefix, url, seconds=20):
    command = [*prefix, "curl", "-s", "-m", str(seconds), "--noproxy", "*", url]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def expose(kubectl, name, ports, **spec):
    listed = [{"name": f"p{port}", "port": port, "targetPort": 8080} for port in ports]
    spec |= {"selector": {"app": "hello"}, "ports": listed}
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}))


def events(kubectl, name):
    return kubectl.path(f"events --field-selector involvedObject.name={name}", "{.items[*].message}")


def configure(kubectl, name, **data):
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}
    Kubectl(kubectl.cluster, "kube-system").apply(json.dumps(config_map))


def test_every_listener_has_a_row(kubectl):
    from sextant._cluster.ports import LISTENERS

    first_ephemeral = int(kubectl.cluster.run(["cat", "/proc/sys/net/ipv4/ip_local_port_range"]).out.split()[0])
    ports = {int(line.split()[4].rpartition(":")[2]) for line in kubectl.cluster.run(["ss", "-Hltun"]).lines}
    fixed = {port for port in ports if port < first_ephemeral}
    assert {53, 6443} < fixed <= {port for listener in LISTENERS for port in listener.ports}


@pytest.mark.parametrize("ports", [(8089, 8880, 8843, 6444, 2379, 10257), (UPSTREAM, 9418)], ids=["own", "trusted"])
def test_a_load_balancer_gets_no_reserved_port(kubectl, ports):
    configure(kubectl, "sextant-egress", allow="127.0.0.1:9418")
    free, host = ports[0] + 10_000, kubectl.cluster.prefix
    expose(kubectl, f"lb-{free}", (*ports, free), type="LoadBalancer")
    until(lambda: "Hello" in curl(host, f"http://127.0.0.1:{free}").stdout)
    assert [port for port in ports if curl(host, f"http://127.0.0.1:{port}").stdout] == []
    until(lambda: events(kubectl, f"lb-{free}").count("an administrator can allow it") == len(ports))


def test_external_ips_take_no_node_address_and_no_cluster_ip(kubectl, neighbour):
    collector = kubectl.ok("get service otel-collector -n kube-system -o jsonpath={.spec.clusterIP}")
    expose(kubectl, "thief", (22, 4318), externalIPs=[NODE, collector, "203.0.113.1"])
    until(lambda: "Hello" in curl(neighbour, "http://203.0.113.1:22", 2).stdout)
    assert curl(neighbour, f"http://{NODE}:22").stdout == ""
    assert "Hello" not in curl(kubectl.cluster.prefix, f"http://{collector}:4318").stdout
    line = until(lambda: re.search(f"'(default {NODE}:22)'", events(kubectl, "thief")))[1]
    configure(kubectl, "sextant-ports", allow=line)
    until(lambda: "Hello" in curl(neighbour, f"http://{NODE}:22").stdout)
    kubectl.delete("service thief")


@pytest.mark.parametrize("number", [pytest.param(signal.SIGTERM, marks=pytest.mark.long), signal.SIGKILL])
def test_dns_and_published_ports_outlast_the_agent(kubectl, number):
    check_service_outlasts_the_agent(kubectl, number, 18000 + number)


def test_a_pod_waits_for_a_reserved_host_port(kubectl):
    container = {"name": "web", "image": IMAGE, "ports": [{"containerPort": 8080, "hostPort": 5000}]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "squatter"}, "spec": spec}))
    until(lambda: re.search("reserved|[Ss]tarted", events(kubectl, "squatter")))
    assert kubectl.path("pod/squatter", "{.status.podIP}") == ""
    configure(kubectl, "sextant-ports", allow="default 0.0.0.0:5000")
    until(lambda: curl(kubectl.cluster.prefix, f"http://{NODE}:5000/healthz").returncode == 0)


def test_a_neighbour_reaches_only_what_is_published(kubectl, neighbour):
    expose(kubectl, "open", (80,), type="NodePort")
    node_port = kubectl.path("service/open", "{.spec.ports[0].nodePort}")
    until(lambda: "Hello" in curl(neighbour, f"http://{NODE}:{node_port}").stdout)
    pod = kubectl.get("pods -l app=hello")["items"][0]["status"]
    inside = [f"{pod['hostIP']}:4318", f"{pod['podIP']}:8080", kubectl.path("service/open", "{.spec.clusterIP}")]
    for address in (*inside, f"{pod['hostIP']}:53"):
        assert curl(neighbour, f"http://{address}", 1).returncode == TIMED_OUT, address
    assert [curl(kubectl.cluster.prefix, f"http://{address}").returncode for address in inside] == [0, 0, 0]
    configure(kubectl, "sextant-ports", sources=NEIGHBOUR)
    for address in inside:
        until(lambda address=address: curl(neighbour, f"http://{address}", 2).returncode == 0)


def test_a_pods_metrics_carry_its_own_identity(kubectl):
    def query(expression):
        answer = curl(kubectl.cluster.prefix, f"http://127.0.0.1:9090/api/v1/query?query={quote(expression)}")
        return [series["metric"] for series in json.loads(answer.stdout)["data"]["result"]]

    claims = {"service.name": "apiserver", "k8s.namespace.name": "blue"}
    resource = {"attributes": [{"key": key, "value": {"stringValue": value}} for key, value in claims.items()]}
    metric = {"name": "forged", "gauge": {"dataPoints": [{"asInt": "0", "timeUnixNano": str(time.time_ns())}]}}
    body = json.dumps({"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"metrics": [metric]}]}]})
    post = "exec deploy/hello -- wget -q -O - --header=Content-Type:application/json"
    kubectl.ok(post, f"--post-data={body}", "http://otel-collector.kube-system:4318/v1/metrics")
    (series,) = until(lambda: query("forged"))
    assert (series["job"], series["k8s_namespace_name"]) == ("default/apiserver", "default")
    assert series["k8s_deployment_name"] == "hello"
    for job, name in (
        ("kube-state-metrics", "kube_pod_status_phase"),
        ("kubelet", "sextant_eviction_signal_available"),
    ):
        until(lambda job=job, name=name: query(f'{name}{{job="{job}"}}'), what="the series that the alerts select")
