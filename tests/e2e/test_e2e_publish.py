"""Two nodes that publish their LoadBalancers, and a client on their LAN. Each has a network namespace of its own."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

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
from tests.support.meshes import needs_envoy

pytestmark = [
    *needs_node,
    *needs_kubectl,
    pytest.mark.long,
    pytest.mark.xdist_group("publish"),
    pytest.mark.timeout(900),
]

FIRST, SECOND, CLIENT = "192.0.2.1", "192.0.2.2", "192.0.2.3"
TIMED_OUT = 28
WHO = (
    "mkdir -p /tmp/cgi-bin; cd /tmp; printf '#!/bin/sh\\necho\\necho $HOSTNAME $REMOTE_ADDR' >cgi-bin/who; "
    "chmod +x cgi-bin/who; exec httpd -f -p 0.0.0.0:{port} -r {marker}"
)
UDP_SERVER = """import socket
s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 5353))
while True: peer = s.recvfrom(9)[1]; s.sendto(peer[0].encode(), peer)"""
UDP_CLIENT = f"""import socket
s = socket.socket(type=socket.SOCK_DGRAM); s.settimeout(2); s.bind(('', 40000)); s.connect(('{FIRST}', 53))
s.send(b'?'); print(s.recv(99).decode())"""
FIREWALL = """table ip filter {
  chain FORWARD { type filter hook forward priority 0; policy drop; ct state established,related accept; }
  chain INPUT { type filter hook input priority 0; policy drop; iifname { "lo", "eth0" } accept; }
}"""


@pytest.fixture(scope="module")
def lan(tmp_path_factory):
    """The two nodes and the client. The first node's firewall forwards nothing, and accepts nothing from pods."""
    with contextlib.ExitStack() as stack:
        switch, machines = stack.enter_context(network_namespace()), []
        subprocess.run([*switch, "ip", "link", "add", "lan", "up", "type", "bridge"], check=True)
        for number, address in enumerate((FIRST, SECOND, CLIENT)):
            machine = Cluster(tmp_path_factory.mktemp("publish"), stack.enter_context(network_namespace()))
            cable = f"ip link add p{number} master lan up type veth peer eth0 netns {machine.prefix[1].split('/')[2]}"
            subprocess.run([*switch, *cable.split()], check=True)
            assert machine.run(["sh", "-c", f"ip address add {address}/24 dev eth0 && ip link set eth0 up"]).code == 0
            machines.append(machine)
        first, second, _ = machines
        assert first.run(["nft", "-f", "-"], stdin=FIREWALL).code == 0
        stack.callback(first.stop)
        addresses = ("--advertise-address", FIRST, "--publish", FIRST)
        first.start("--only", "node,telemetry,mesh", "--node-name", "n1", *addresses)
        words = first.sextant("token create", "--print-join-command").out.split()[2:]
        stack.callback(second.stop)
        joined = second.sextant("join", *words, "--node-name", "n2", "--publish", "0.0.0.0", timeout=200)
        assert joined.code == 0, joined.err
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", first.root / "hello.tar"], check=True)
        assert first.sextant("image load", str(first.root / "hello.tar")).code == 0
        yield machines


def run_server(lan, name, port, ports=(), **spec):
    """Run a pod on the first node that answers with its host name and its client's address."""
    command = ["sh", "-c", WHO.format(port=port, marker=f"{name}-{os.getpid()}")]
    container = {"name": "c", "image": IMAGE, "command": command, "ports": list(ports)}
    spec |= {"nodeName": "n1", "terminationGracePeriodSeconds": 0, "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}
    Kubectl(lan[0], "default").apply(json.dumps(pod))


def expose(kubectl, name, *ports, **spec):
    listed = [{"name": f"p{port}", "port": port, "targetPort": 8000} for port in ports]
    listed.append({"name": "udp", "port": 53, "protocol": "UDP", "targetPort": 5353})
    spec |= {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": listed}
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}))


def curl(machine, address, path="/cgi-bin/who"):
    return machine.run(["curl", "-s", "-m", "2", "--noproxy", "*", f"http://{address}{path}"])


def who(machine, address):
    return curl(machine, address).out.split()


def events(kubectl, name):
    return kubectl.path(f"events --field-selector involvedObject.name={name}", "{.items[*].message}")


def why(machine, subject):
    return " ".join(machine.run([sys.executable, "-m", "sextant", "why", subject]).out.split())


def network_of(name):
    """Return the command prefix that enters the network of a pod of ``run_server``."""
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if command.read_bytes().endswith(f"\0{name}-{os.getpid()}\0".encode()):
                return ["nsenter", f"--net={command.parent}/ns/net"]
    raise AssertionError(f"the pod {name} has no process")


def test_a_load_balancer_serves_the_lan(lan):
    first, second, client = lan
    kubectl = Kubectl(first, "default")

    def addresses(name="web"):
        return kubectl.path(f"service/{name}", "{.status.loadBalancer.ingress[*].ip}").split()

    run_server(lan, "web", 8000)
    with first.running(["/bin/busybox", "nc", "-ll", "-p", "22", "-e", "echo", "SSH-2.0"]):
        expose(kubectl, "web", 80, 22)
        until(lambda: who(client, FIRST) == ["web", CLIENT], 120)
        until(lambda: who(client, SECOND)[:1] == who(first, "127.0.0.1:8080")[:1] == ["web"])
        until(lambda: addresses() == [FIRST, SECOND])
        assert client.run(["/bin/busybox", "nc", FIRST, "22"]).out == "SSH-2.0\n"
        assert "held by the machine's program 'busybox'" in why(first, "service/web")
    with Cluster(first.root, network_of("web")).running([sys.executable, "-c", UDP_SERVER]):
        until(lambda: client.run([sys.executable, "-c", UDP_CLIENT]).out == f"{CLIENT}\n")
    expose(kubectl, "late", 80)
    until(lambda: "on the node n1, the port is held by the Service default/web" in events(kubectl, "late"))

    expose(kubectl, "web", 80, loadBalancerSourceRanges=[f"{SECOND}/32"])
    until(lambda: curl(client, FIRST).code == TIMED_OUT)
    assert who(second, FIRST) == ["web", SECOND]

    expose(kubectl, "web", 80, externalTrafficPolicy="Local")
    until(lambda: addresses() == [FIRST] and who(client, FIRST) == ["web", CLIENT])
    assert curl(client, SECOND).code == TIMED_OUT
    assert who(second, SECOND)[:1] == ["web"], "the node's own programs reach any endpoint"
    port = kubectl.path("service/web", "{.spec.healthCheckNodePort}")
    assert [json.loads(curl(client, f"{node}:{port}", "/").out)["localEndpoints"] for node in (FIRST, SECOND)] == [1, 0]

    os.kill(first.pid_of("node"), signal.SIGKILL)
    assert who(client, FIRST) == ["web", CLIENT]
    until(lambda: curl(client, f"{FIRST}:{port}", "/").out, 120, "the next agent's rules")
    assert f"{FIRST}:80/TCP: published" not in events(kubectl, "late")
    kubectl.delete("service web")
    until(lambda: f"{FIRST}:80/TCP: published" in events(kubectl, "late") and who(client, FIRST) == ["web", CLIENT])

    until(lambda: addresses("late") == [FIRST, SECOND])
    second.stop()
    second.start("--publish", "")
    until(lambda: addresses("late") == [FIRST])
    assert who(client, SECOND) == []


def test_a_host_network_pod_gets_a_load_balancers_port_on_loopback(lan):
    kubectl = Kubectl(lan[0], "default")
    expose(kubectl, "secure", 443)
    until(lambda: "is published at 127.0.0.1:8443" in events(kubectl, "secure"))
    run_server(lan, "edge", 8443, hostNetwork=True)
    run_server(lan, "squatter", 16686, hostNetwork=True)
    until(lambda: who(lan[2], f"{FIRST}:8443"), 120)
    assert "it gives way to the pod default/edge" in events(kubectl, "secure")
    until(lambda: "'sextant run otelcol'" in why(lan[0], "pod/squatter"))


def test_an_administrators_collector_gets_the_nodes_ip_and_the_bundled_one_keeps_the_rest(lan):
    first, second, _ = lan
    Kubectl(first, "default").ok("create namespace agents")
    kubectl, ports = Kubectl(first, "agents"), [{"containerPort": 4318, "hostPort": 4318}]
    command = ["sh", "-c", WHO.format(port=4318, marker="agent")]
    containers = [{"name": "c", "image": IMAGE, "command": command, "ports": ports}]
    pod = {"nodeName": "n1", "hostname": "agent", "terminationGracePeriodSeconds": 0, "containers": containers}
    labels = {"app": "agent"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    kubectl.apply(json.dumps({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "a"}, "spec": spec}))
    until(lambda: who(first, "10.88.0.1:4318")[:1] == ["agent"], 120)
    service = Kubectl(first, "kube-system").path("service/otel-collector", "{.spec.clusterIP}")
    for machine, address in ((first, "127.0.0.1"), (first, service), (second, service)):
        answer = curl(machine, f"{address}:4318")
        assert (answer.code, "agent" in answer.out) == (0, False), address
    kubectl.ok("delete daemonset a --cascade=foreground")
    Kubectl(first, "kube-system").ok("delete configmap sextant-ports")


def test_a_collector_gets_the_otlp_host_ports_once_they_are_allowed(lan):
    first, kubectl = lan[0], Kubectl(lan[0], "default")
    run_server(lan, "agent", 4318, [{"containerPort": port, "hostPort": port} for port in (4317, 4318)])
    until(lambda: all(f"'default 0.0.0.0:{port}'" in events(kubectl, "agent") for port in (4317, 4318)))
    allow = "--from-literal=allow=default 0.0.0.0:4317, default 0.0.0.0:4318"
    Kubectl(first, "kube-system").ok("create configmap sextant-ports", allow)
    until(lambda: who(first, "10.88.0.1:4318")[:1] == who(first, "127.0.0.1:4318")[:1] == ["agent"], 120)
    assert "so the pod gets a port that is reserved" in events(kubectl, "agent")
    bundled = Kubectl(first, "kube-system").path("service/otel-collector", "{.spec.clusterIP}")
    answer = curl(first, f"{bundled}:4318")
    assert answer.code == 0
    assert "agent" not in answer.out


@needs_envoy[0]
def test_an_ingress_has_its_names_under_localhost_only_for_its_own_machine(lan):
    first, _, client = lan
    kubectl = Kubectl(first, "default")

    def status(machine, address, host):
        options = ["-s", "-m", "2", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-H", f"Host: {host}"]
        return machine.run(["curl", *options, f"http://{address}/cgi-bin/who"]).out

    kubectl.ok("delete service late --ignore-not-found")
    run_server(lan, "shop", 8000)
    kubectl.ok("expose pod shop --port=8000")
    kubectl.ok("create ingress shop --rule=shop.example/*=shop:8000")
    until(lambda: status(client, FIRST, "shop.example") == "200", 300)
    for alias in ("shop.localhost", "shop.default.localhost"):
        until(lambda alias=alias: status(client, FIRST, alias) == "403")
        until(lambda alias=alias: status(first, "127.0.0.1:8880", f"{alias}:8880") == "200")
