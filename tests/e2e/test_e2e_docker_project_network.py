"""The ports of a project's containers, and what they reach of the cluster, with and without root."""

import json
import secrets
import socket
import sys
import time
from functools import partial

import pytest

from sextant._shared.foundation.linux.netns import open_socket
from tests.support.clusters import needs_node, until
from tests.support.docker import engines
from tests.support.docker.images import IMAGE
from tests.support.rootless import OUTSIDE, USER, why_not_rootless

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker-projects")]
SERVER = "mkdir -p /www; echo {} >/www/page; echo 'sold 7' >/www/m.txt; exec httpd -f -p 80 -h /www"
OWN_CLIENT = """
import asyncio, sys
from sextant._shared.wire.dialer import open_stream
async def main():
    reader, writer = await open_stream("localhost", int(sys.argv[1]))
    writer.write(b"GET /-/healthy HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n")
    print(await reader.read())
asyncio.run(main())
"""


@pytest.fixture(scope="module", params=["root", "rootless"])
def engine(request):
    is_rootless = request.param == "rootless"
    if is_rootless and (reason := why_not_rootless()):
        pytest.skip(reason)
    start = partial(engines.sextant_on, systems="control-plane,node,metrics,telemetry")
    with engines.running(start, is_rootless=is_rootless) as running:
        yield running


class Project:
    """A namespace and a network, with containers that serve their service's name."""

    def __init__(self, engine) -> None:
        self.engine = engine
        self.name = f"p{secrets.token_hex(3)}"
        self.sextant("create", "namespace", self.name)
        engine.ok("POST", "/networks/create", {"Name": self.name})

    def sextant(self, *arguments, stdin="") -> str:
        done = self.engine.cluster.run([sys.executable, "-m", "sextant", *arguments], stdin=stdin)
        assert done.code == 0, done.err
        return done.out

    def apply(self, kind, name, version="v1", **fields) -> None:
        metadata = {"name": name, "namespace": fields.pop("namespace", self.name), "labels": {"app": name}}
        self.sextant(
            "apply", "-f", "-", stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata} | fields)
        )

    def start(self, service, *ports, host_ip="", **extension) -> str:
        labels = {"project": self.name, "service": service, "container-number": "1"}
        bindings = [{"HostIp": host_ip, "HostPort": str(port)} for port in ports]
        place = {"Namespace": self.name, "Project": self.name, "Service": service, "PodLabels": {"app": service}}
        container = self.engine.start(
            SERVER.format(service),
            Labels={f"com.docker.compose.{key}": value for key, value in labels.items()},
            ExposedPorts={"80/tcp": {}},
            HostConfig={"NetworkMode": self.name, "PortBindings": {"80/tcp": bindings}},
            NetworkingConfig={"EndpointsConfig": {self.name: {"Aliases": [service]}}},
            Sextant=place | extension,
        )
        until(lambda: self.fetch(container, "127.0.0.1") == service)
        return container

    def remove(self, container) -> None:
        self.engine.ok("DELETE", f"/containers/{container}", force="1")

    def fetch(self, container, host) -> str:
        return self.engine.exec(container, f"timeout 3 wget -qO- http://{host}/page").out.strip()

    def settings(self, container) -> dict:
        return self.engine.inspect(container)["NetworkSettings"]

    def ports(self, container) -> list[int]:
        return [int(entry["HostPort"]) for entry in self.settings(container)["Ports"]["80/tcp"] or ()]

    def notes(self, container) -> str:
        return "\n".join(self.settings(container).get("Sextant", {}).get("Notes", ()))

    def address(self, container) -> str:
        return self.settings(container)["Networks"][self.name]["IPAddress"]

    def socket(self):
        return open_socket(self.engine.network_namespace, socket.AF_INET, socket.SOCK_STREAM)

    def ask(self, port, path="/page", address="127.0.0.1") -> str:
        with self.socket() as client, client.makefile() as reply:
            client.settimeout(30)
            if client.connect_ex((address, port)):
                return ""
            client.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost:{port}\r\n\r\n".encode())
            return reply.read().partition("\n\n")[2].strip()

    def ask_as_sextant(self, port) -> str:
        done = self.engine.cluster.run([sys.executable, "-c", OWN_CLIENT, str(port)])
        assert done.code == 0 or "ConnectionResetError" in done.err, done.err
        return done.out


@pytest.fixture
def project(engine):
    project = Project(engine)
    yield project
    for container in engine.ok("GET", "/containers/json", all="1"):
        project.remove(container["Id"])


def test_a_former_port_answers_until_a_container_asks_for_it(project, engine):
    is_rootless = engine.cluster.root.owner() == USER
    web = project.start("web", 80, 3000, Ports={"Former": {"3000/tcp": 8081}, "AnyPort": True})
    assert project.ports(web) == [8080 if is_rootless else 80, 3000]
    assert ("at port 8080 in place of 80: permission denied" in project.notes(web)) == is_rootless
    assert {project.ask(port) for port in (*project.ports(web), 8080, 8081)} == {"web"}
    admin = project.start("admin", 8080)
    assert (project.ports(admin), project.ask(8080)) == ([8080], "admin")
    assert project.ports(web) == [20080 if is_rootless else 80, 3000]
    assert project.ask(project.ports(web)[0]) == "web"


def test_a_taken_port_moves_and_another_address_needs_consent(project):
    with project.socket() as taken:
        taken.bind(("127.0.0.1", 5432))
        taken.listen()
        db = project.start("db", 5432, 6443, 3001, host_ip="0.0.0.0", Ports={"AnyPort": True})
    assert (project.ports(db), project.ask(25432)) == ([25432, 26443, 3001], "db")
    assert "in place of 5432: address already in use" in project.notes(db)
    assert project.settings(db)["Sextant"]["InUse"] == ["5432/tcp"]
    project.start("open", 3002, host_ip="0.0.0.0", Ports={"UsesHostIps": True})
    project.start("plain", 3003, Ports={"UsesHostIps": True})
    assert [project.ask(port, address=OUTSIDE) for port in (3001, 3002, 3003)] == ["", "open", "plain"]


def test_the_port_policy_applies_to_a_project(project):
    project.apply("ConfigMap", "sextant-ports", namespace="kube-system", data={"namespaces": "other"})
    web = project.start("web", 3000, Ports={"AnyPort": True})
    project.sextant("delete", "configmap", "sextant-ports", "-n", "kube-system")
    assert (project.ports(web), project.ask(3000)) == ([], "")
    assert "may not publish ports" in project.notes(web)


def test_the_systems_lend_their_ports_and_keep_their_own_clients(project, engine):
    ports = [9090, 16686, 4317, 4318, 8888, 8008, 9093]
    web, second = project.start("web", *ports), project.start("second", 9090)
    assert (project.ports(web), project.ports(second)) == (ports, [29091])
    assert "takes port 9090 from Sextant, whose server is at 127.0.0.1:29090" in project.notes(web)
    assert {project.ask(port) for port in ports} == {"web"}
    assert "Healthy" in project.ask(29090, "/-/healthy")
    assert "Healthy" in project.ask_as_sextant(9090)
    assert "HTTP" not in project.ask_as_sextant(8008)  # its system is off
    engine.restart_node()
    assert (project.ask(9090), project.ask(29091)) == ("web", "second")
    project.remove(web)
    assert "Healthy" in project.ask(9090, "/-/healthy")


def test_a_port_that_is_taken_in_the_nodes_network_fails_the_start(project, engine):
    holder = engine.start("exec httpd -f -p 3003", HostConfig={"NetworkMode": "host"})
    until(lambda: engine.exec(holder, "nc 127.0.0.1 3003 -e true").code == 0)
    web = engine.create(ExposedPorts={"80/tcp": {}}, HostConfig={"PortBindings": {"80/tcp": [{"HostPort": "3003"}]}})
    assert "address already in use" in engine.request("POST", f"/containers/{web}/start").text
    assert not project.settings(web)["Ports"]


def test_a_recreated_service_keeps_its_address_and_its_name_is_answered_locally(project, engine):
    first, back = project.start("first"), project.start("back")
    address = project.address(back)
    project.remove(first)
    project.remove(back)
    client, back = project.start("client"), project.start("back")
    assert project.address(back) == address
    assert "SERVFAIL" not in engine.exec(client, "nslookup -type=AAAA back").out
    engine.ok("POST", f"/containers/{back}/stop", t="0")
    assert "NXDOMAIN" in engine.exec(client, "nslookup back").out  # the machine's name server does not answer


def test_a_project_and_pods_reach_each_other_as_network_policies_allow(project, engine):
    web, plain = project.start("web"), engine.start("sleep 900", HostConfig={"NetworkMode": project.name})
    server = {"name": "main", "image": IMAGE, "command": ["sh", "-c", SERVER.format("pod")]}
    project.apply("Pod", "pod", spec={"containers": [server], "terminationGracePeriodSeconds": 0})
    for name in ("pod", "web"):
        project.apply("Service", name, spec={"selector": {"app": name}, "ports": [{"port": 80}]})

    def from_pod() -> str:
        return project.sextant("exec", "-n", project.name, "pod", "--", "sh", "-c", "timeout 3 wget -qO- web/page; :")

    until(lambda: project.fetch(web, "pod") == "pod")
    until(lambda: from_pod() == "web\n")
    assert project.fetch(web, f"pod.{project.name}.svc.cluster.local") == "pod"
    assert not engine.exec(web, "env | cat - /etc/resolv.conf | grep -i 'kube\\|cluster'").out
    pods = json.loads(project.sextant("get", "pods", "-n", project.name, "-o", "json"))["items"]
    addresses = {pod["metadata"]["labels"]["app"]: pod["status"]["podIP"] for pod in pods}
    assert (addresses["web"], project.fetch(plain, addresses["pod"])) == (project.address(web), "")

    project.apply("NetworkPolicy", "only", "networking.k8s.io/v1", spec={"podSelector": {}})
    until(lambda: not project.fetch(web, "pod"))
    assert (from_pod(), project.fetch(plain, "web")) == ("", "web")
    rule = {"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}
    project.apply("NetworkPolicy", "only", "networking.k8s.io/v1", spec={"podSelector": {}, "ingress": [rule]})
    until(lambda: project.fetch(web, "pod") == "pod")


def test_a_containers_lookups_need_an_egress_rule(project, engine):
    web, _ = project.start("web"), project.start("db")

    def resolves(name) -> bool:
        return "Name:" in engine.exec(web, f"timeout 3 nslookup -type=a {name}.").out

    api = "kubernetes.default.svc.cluster.local"
    assert resolves(api)
    closed = {"podSelector": {}, "policyTypes": ["Egress"]}
    project.apply("NetworkPolicy", "only", "networking.k8s.io/v1", spec=closed)
    until(lambda: not resolves(api), 30)
    assert resolves("db")
    rule = {"ports": [{"port": 53, "protocol": "UDP"}]}
    project.apply("NetworkPolicy", "only", "networking.k8s.io/v1", spec=closed | {"egress": [rule]})
    until(lambda: resolves(api))


def test_a_pods_ip_follows_its_container_to_other_networks(project, engine):
    web, client = project.start("web"), project.start("client")
    project.apply("Service", "front", spec={"selector": {"app": "web"}, "ports": [{"port": 80}]})
    first = f"a-{project.name}"  # by its name, it gets the default route
    engine.ok("POST", "/networks/create", {"Name": first})

    def pod_ip() -> str:
        return project.sextant("get", "pods", "-n", project.name, "-l", "app=web", "-o", "jsonpath={..podIP}").strip()

    def change(verb, network) -> None:
        engine.ok("POST", f"/networks/{network}/{verb}", {"Container": web})

    change("connect", first)
    until(lambda: pod_ip() == project.settings(web)["Networks"][first]["IPAddress"])
    server = {"name": "main", "image": IMAGE, "command": ["sh", "-c", SERVER.format("pod")]}
    project.apply("Pod", "pod", spec={"containers": [server], "terminationGracePeriodSeconds": 0})
    project.apply("Service", "pod", spec={"selector": {"app": "pod"}, "ports": [{"port": 80}]})
    until(lambda: project.fetch(web, "pod") == "pod")
    call = ("exec", "-n", project.name, "pod", "--", "sh", "-c", "timeout 3 wget -qO- front/page; :")
    until(lambda: project.sextant(*call) == "web\n")

    change("disconnect", first)
    change("disconnect", project.name)
    until(lambda: not pod_ip())
    rule = {"from": [{"podSelector": {"matchLabels": {"app": "client"}}}]}
    project.apply("NetworkPolicy", "only", "networking.k8s.io/v1", spec={"podSelector": {}, "ingress": [rule]})
    change("connect", project.name)
    assert not project.sextant(*call)
    until(lambda: pod_ip() == project.address(web))
    assert (project.fetch(client, pod_ip()), project.sextant(*call)) == ("web", "")


def test_containers_are_scraped_and_send_telemetry_as_their_pods(project, engine):
    scraping = {"scrape": "true", "port": "80", "path": "/m.txt"}
    web = project.start("web", PodAnnotations={f"prometheus.io/{key}": value for key, value in scraping.items()})
    engine.ok("POST", "/networks/create", {"Name": "own", "IPAM": {"Config": [{"Subnet": "172.28.0.0/24"}]}})
    plain = engine.start("sleep 900", HostConfig={"NetworkMode": "own"})
    for name, container, namespace in (("web", web, project.name), ("plain", plain, "sextant-docker")):
        metric = {"name": name, "gauge": {"dataPoints": [{"asInt": "1", "timeUnixNano": str(time.time_ns())}]}}
        body = json.dumps({"resourceMetrics": [{"resource": {}, "scopeMetrics": [{"metrics": [metric]}]}]})
        url = "http://otel-collector.kube-system.svc:4318/v1/metrics"
        sent = engine.exec(
            container, f"timeout 30 wget -qO- --header 'Content-Type: application/json' --post-data '{body}' {url}"
        )
        assert sent.code == 0, sent.err
        [series] = until(partial(query, project, name))
        assert series["metric"]["k8s_namespace_name"] == namespace
    assert until(partial(query, project, "sold"))[0]["metric"]["namespace"] == project.name


def query(project, name) -> list:
    return json.loads(project.ask(9090, f"/api/v1/query?query={name}"))["data"]["result"]
