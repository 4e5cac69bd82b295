"""A LoadBalancer's port on loopback gives way to a pod, and a pod learns who holds the port that it needs."""

import os
import socket

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.node.net.hostpods import contested_ports
from sextant._systems.kubernetes.node.net.localports import LocalPortPublisher
from sextant._systems.kubernetes.node.net.ownership import Ownership, ReservedPort
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._systems.kubernetes.node.pod.spec import log_directory
from sextant._tools.diagnosis.rules import crash
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("log", "ports"),
    [
        ('2026-01-02T10:22:53Z ERR main.go:80 error="listen tcp :8443: bind: address already in use"', {8443}),
        ("2026/01/02 10:22:53 [emerg] 1#1: bind() to 0.0.0.0:8080 failed (98: Address in use)", {8080}),
        ("listen tcp 127.0.0.11:8443: bind: address already in use\nlistening on :9000", {8443}),
        ("Error: listen EADDRINUSE: address already in use :::3000", {3000}),
        ("Web server failed to start. Port 8080 was already in use.", {8080}),
        ("error while attempting to bind on address ('0.0.0.0', 8000): address already in use", {8000}),
        ('{"level":50,"msg":"listen tcp [::]:8443: bind: address already in use"}', {8443}),
        ("OSError: [Errno 98] Address already in use", {7000, 7001}),
        ("dial tcp 127.0.0.1:8080: connection refused", set()),
    ],
)
def test_the_ports_that_a_container_failed_to_bind(log, ports):
    container = {"image": "app:2026", "args": ["--bind=10.20.30.40:7000"], "env": [{"name": "PORT", "value": "7001"}]}
    assert contested_ports(log, container) == ports


@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.text(":.0189 port'²\n", max_size=30))
def test_any_log_gives_numbers(text):
    assert all(port < 100_000 for port in contested_ports(f"address in use {text}", {"args": [text]}))


class Node:
    """A publisher with one LoadBalancer, and the pods of its node."""

    def __init__(self, client, logs):
        self.client, self.logs, self.port = client, logs, free_port()

    async def run_pod(self, *ports, **spec):
        container = {"name": "c", "image": "i", "ports": list(ports)}
        pod = {"metadata": {"name": "edge"}, "spec": {"nodeName": "n", "containers": [container], **spec}}
        return await self.client.create(r.PODS, pod, "default")

    async def crash(self, port):
        pod, line = await self.run_pod(hostNetwork=True), f"listen tcp :{port}: bind: address already in use"
        (directory := log_directory(pod, self.logs) / "c").mkdir(parents=True)
        (directory / "2.log").write_text(f"2026-01-01T00:00:00.000000000Z stderr F {line}\n")
        status = {"name": "c", "image": "i", "imageID": "", "ready": False, "restartCount": 2}
        status["state"] = {"waiting": {"reason": "CrashLoopBackOff"}}
        status["lastState"] = {"terminated": {"exitCode": 1, "message": line}}
        patch = {"status": {"phase": "Running", "containerStatuses": [status]}}
        return await self.client.patch(r.PODS, "edge", patch, "default", subresource="status")

    async def events(self):
        return (await self.client.list(r.CORE_EVENTS, "default"))["items"]

    async def says(self, text):
        async def is_said():
            return any(text in event["message"] for event in await self.events())

        await becomes(is_said)

    def is_port_free(self):
        try:
            socket.create_server(("127.0.0.1", self.port)).close()
        except OSError:
            return False
        return True


@pytest.fixture
async def node(tmp_path):
    async with (
        Cluster(ClusterOptions(controllers=("serviceaccount-controller",), scheduler=False)) as cluster,
        StandaloneHost("node") as host,
    ):
        node = Node(cluster.client(), tmp_path)
        client = cluster.client("system:node:n", ("system:nodes",))
        node.guard = PortGuard(client, "n", ())
        node.publisher = publisher = LocalPortPublisher(client, "n", (), guard=node.guard, log_root=tmp_path)
        await publisher.start(host)
        spec = {"type": "LoadBalancer", "ports": [{"port": node.port}]}
        await node.client.create(r.SERVICES, {"metadata": {"name": "web"}, "spec": spec}, "default")
        await node.says("is published at")
        yield node
        await publisher.stop()


@pytest.mark.parametrize("way", ["declared", "undeclared", "hostPort"])
async def test_a_port_on_loopback_gives_way_for_as_long_as_the_pod_exists(node, way):
    if way == "undeclared":
        await node.crash(node.port)
    else:
        await node.run_pod({"containerPort": node.port, "hostPort": node.port}, hostNetwork=way == "declared")
    await node.says(f"cannot be published at 127.0.0.1:{node.port}: it gives way to the pod default/edge")
    assert node.is_port_free()
    await node.client.patch(r.PODS, "edge", {"status": {"phase": "Failed"}}, "default", subresource="status")
    await node.client.delete(r.PODS, "edge", "default")
    await becomes(node.is_port_free, False)


@pytest.mark.parametrize("way", ["declared", "undeclared", "hostPort"])
async def test_a_reserved_port_does_not_give_way(node, way):
    node.guard.ownership = Ownership((ReservedPort(node.port, "the gateway's", holder="default/web"),))
    pods = node.publisher._pods
    if way == "undeclared":
        await node.crash(node.port)
        await node.says("is held by")
    else:
        await node.run_pod({"containerPort": node.port, "hostPort": node.port}, hostNetwork=way == "declared")

    async def is_seen():
        return bool(pods.informer.lister.list())

    await becomes(is_seen)
    assert await pods.needed_ports({node.port}) == {}
    assert not node.is_port_free()


async def test_why_names_the_program_that_holds_the_port(node):
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        pod = await node.crash(port)
        await node.says("is held by")
    events = [event | {"kind": "Event"} for event in await node.events()]
    (finding,) = crash.check(Snapshot(node.client.clock.now(), {"Pod": [pod], "Event": events}))
    assert f"port {port} of the node is held by the machine's program " in finding.cause
    assert f"(pid {os.getpid()})" in finding.cause
    assert not node.is_port_free()
