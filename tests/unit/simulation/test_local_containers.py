"""What a local container is started with, and where connections to it go."""

import asyncio
import os
import socket
from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.kubernetes.node.lifecycle.hooks import run_hook
from sextant._tools.simulation.local.launch import Launch
from sextant._tools.simulation.local.network import LOOPBACK, PodNetwork
from sextant._tools.simulation.local.probes import HandlerRunner, delegated_handlers
from sextant._tools.simulation.local.programs import LocalProgram

PROGRAM = LocalProgram("mine", ("/build/manager",))
POD_ADDRESS = "127.0.0.9"


@asynccontextmanager
async def server(location=""):
    """Yield the port of a plain HTTP server, and what it has received."""
    received = []

    async def answer(reader, writer):
        received.append((await reader.read(65536)).lower())
        status = f"302 Found\r\nLocation: {location}" if location else "500 Error"
        writer.write(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n".encode())
        writer.close()

    async with await asyncio.start_server(answer, LOOPBACK, 0) as listener:
        yield listener.sockets[0].getsockname()[1], received


async def handled(kind, action, ports):
    container = delegated_handlers({kind: {"httpGet": action, "timeoutSeconds": 60}}, PROGRAM, pytest.fail)
    return await HandlerRunner(container, PROGRAM, PodNetwork(POD_ADDRESS), ports.__getitem__).run(kind, None)


async def test_a_redirect_is_followed_only_within_the_pod():
    async with server() as (other, received):
        async with server(f"http://{LOOPBACK}:{other}/") as (port, _):
            assert await handled("readinessProbe", {"port": port}, {port: port}) == ""
            assert received == []
        async with server(f"http://{POD_ADDRESS}:{other}/") as (port, _):
            assert "500" in await handled("readinessProbe", {"port": port}, {port: port, other: other})


async def test_only_a_hook_falls_back_to_http_and_without_its_credentials():
    async with server() as (port, received):
        action = {"port": port, "scheme": "HTTPS", "httpHeaders": [{"name": "authorization", "value": "secret"}]}
        assert "does not answer" in await handled("readinessProbe", action, {port: port})
        assert await handled("preStop", action, {port: port}) == ""
        assert await run_hook({"httpGet": action}, {}, "id", LOOPBACK, None, SystemClock(), 60) == ""
    assert [b"secret" in request for request in received if request.startswith(b"get ")] == [False, False]


def test_without_namespaces_only_the_ports_of_the_pods_processes_are_dialed():
    with socket.create_server((LOOPBACK, 0)) as listener:
        port = listener.getsockname()[1]
        PodNetwork(reapers={os.getppid()}).socket_for(port).close()
        with pytest.raises(ConnectionRefusedError, match="no process of the pod"):
            PodNetwork(reapers={os.getpid()}).socket_for(port)


@pytest.mark.parametrize(
    ("args", "passed"),
    [
        ("/nginx-ingress-controller --a", "--a"),
        ("/usr/local/bin/operator serve", "serve"),
        ("manager --a", "--a"),
        ("tini -- /operator --a", "--a"),
        ("sh -c script", ""),
        ("serve --a", "serve --a"),
        ("/config.yaml", "/config.yaml"),
        ("--log=/var/manager", "--log=/var/manager"),
    ],
)
def test_an_executable_in_args_is_not_passed(args, passed, tmp_path):
    pod, told = {"metadata": {"name": "a", "namespace": "b"}, "spec": {}}, []
    config = {"command": [], "args": args.split(), "envs": []}
    plan = Launch(PROGRAM, pod, {}, tmp_path, told.append).prepare(config, PodNetwork(), 1, tmp_path / "ca")
    assert plan.argv == [*PROGRAM.argv, *passed.split()]
    assert ("taken for its executable" in str(told)) is (args != passed)
