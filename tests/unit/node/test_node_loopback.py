"""A pod reaches a port of the node's loopback through its own, if it asks and the port policy allows it."""

import asyncio
import json
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.kube.kinds.hostports import LOOPBACK_ANNOTATION, PortPolicy
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.net.loopback import LoopbackForwarding
from sextant._systems.kubernetes.node.net.ownership import Ownership
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._systems.kubernetes.node.runtime_status import Sandbox
from tests.support.clusters import network_namespace, why_no_node

READ = """
import socket, sys
try: print(socket.create_connection(("127.0.0.1", int(sys.argv[1])), 30).recv(9).decode(), end="")
except ConnectionError: pass
"""


def pod(ports, namespace="ci", **spec):
    metadata = {"name": "p", "namespace": namespace, "uid": namespace, "annotations": {LOOPBACK_ANNOTATION: str(ports)}}
    return {"metadata": metadata, "spec": spec}


async def read(prefix, port):
    process = await asyncio.create_subprocess_exec(*prefix, sys.executable, "-ISc", READ, str(port), stdout=-1)
    output, _ = await process.communicate()
    assert process.returncode == 0
    return output


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
async def test_only_an_allowed_pod_reaches_the_port_and_only_while_it_is_allowed_and_runs():
    def greet(_reader, writer):
        writer.write(b"hello")
        writer.close()

    async def status(_service, _method, request, **_):
        path = prefixes[request["podSandboxId"]][1].removeprefix("--net=")
        return {"info": {"info": json.dumps({"pid": 1, "namespaces": {"net": path}})}}

    cri = Mock(call=status)
    cri.network_namespace = lambda sandbox_id: CRIClient.network_namespace(cri, sandbox_id)
    with network_namespace() as allowed, network_namespace() as other:
        async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
            port, prefixes = server.sockets[0].getsockname()[1], {"allowed": allowed, "other": other}
            policies = [PortPolicy.parse({"loopback": f"ci {port}"})]
            forwarding = LoopbackForwarding(Mock(), cri, lambda: policies[-1])
            await forwarding.sync(pod(port, "shop"), Sandbox("other", 0, is_ready=True))
            for _ in range(2):
                await forwarding.sync(pod(port), Sandbox("allowed", 0, is_ready=True))
            assert (await read(allowed, port), await read(other, port)) == (b"hello", b"")
            policies.append(PortPolicy())
            assert await read(allowed, port) == b""
            policies.pop()
            assert await read(allowed, port) == b"hello"
            await forwarding.sync(pod(""), Sandbox("allowed", 0, is_ready=True))
            assert await read(allowed, port) == b""
            await forwarding.sync(pod(port), Sandbox("allowed", 0, is_ready=True))
            assert await read(allowed, port) == b"hello"
            await forwarding.sync(pod(port), Sandbox("allowed", 0, is_ready=False))
            assert await read(allowed, port) == b""


@pytest.mark.root
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
async def test_the_machines_network_is_kept_when_its_path_comes_to_name_another(tmp_path):
    def greet(_reader, writer):
        writer.write(b"hello")
        writer.close()

    with network_namespace() as prefix:
        own, machine = Path(prefix[1].removeprefix("--net=")), tmp_path / "net"
        machine.symlink_to("/proc/self/ns/net")
        async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            policy, cri = (
                PortPolicy.parse({"loopback": f"ci {port}"}),
                Mock(network_namespace=AsyncMock(return_value=own)),
            )
            forwarding = LoopbackForwarding(Mock(), cri, lambda: policy, machine)
            machine.unlink()
            await forwarding.sync(pod(port), Sandbox("a", 0, is_ready=True))
            assert await read(prefix, port) == b"hello"
            await forwarding.stop()


async def test_containerd_tells_the_namespace_by_a_process():
    cri = Mock(call=AsyncMock(return_value={"info": {"info": '{"pid": 7}'}}))
    assert str(await CRIClient.network_namespace(cri, "a")) == "/proc/7/ns/net"


def test_a_pod_that_asks_for_more_is_refused_with_the_remedy():
    policy = PortPolicy.parse({"loopback": "ci 5000, CI 9418 # Git\nci\nci 0\nci 1 2\nci 65536"})
    assert (policy.loopback, len(policy.warnings)) == ({("ci", 5000), ("ci", 9418)}, 4)
    guard = PortGuard(Mock(), "node", ())
    guard.ownership = Ownership((), policy)
    assert guard.host_port_refusal(pod("5000, 9418")) == guard.host_port_refusal(pod(1, hostNetwork=True)) == ""
    assert "add 'ci 9090' to 'loopback'" in guard.host_port_refusal(pod("5000,9090"))
    assert "add 'shop 5000' to 'loopback'" in guard.host_port_refusal(pod(5000, "shop"))
    assert "'all' is not a port" in guard.host_port_refusal(pod("all"))
