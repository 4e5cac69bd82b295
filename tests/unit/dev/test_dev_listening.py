"""What ``sextant dev`` says of ports: their protocol, a program on the wrong one, and a debugger's."""

import asyncio
import socket
import ssl
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.kinds.pod_ports import DEBUG_PORT_ANNOTATION
from sextant._tools.diagnosis.listening import port_mismatch
from sextant._tools.diagnosis.sockets import application_sockets, listening_sockets
from sextant._tools.project.deploying.applying import Applied
from sextant._tools.project.deploying.listening import with_protocol, with_upstream
from sextant._tools.project.deploying.ports import Endpoint, LocalPorts, Protocol, expose
from sextant._tools.project.deploying.rollout import Rollout
from sextant._tools.project.errors import Cause
from sextant._tools.project.manifests import workloads
from sextant._tools.testkit.ports import free_port
from tests.support.certificates import Authority

CONTAINER = workloads.containers_of(workloads.generate_workload("web", 5173)[0])[0]
HANDSHAKE = b"\x16"
BAD_REQUEST = b"HTTP/1.1 400 Bad Request\r\n\r\n"


@pytest.mark.parametrize(
    ("target_port", "answer", "protocol", "requests"),
    [
        (80, b"HTTP/1.1 404 Not Found\r\n\r\n", Protocol.HTTP, [b"OPTIONS"]),
        (22, b"SSH-2.0\r\n", Protocol.OTHER, [b"OPTIONS"]),
        (80, b"", Protocol.UNKNOWN, [b"OPTIONS", HANDSHAKE, b"OPTIONS"]),
        (80, BAD_REQUEST, Protocol.HTTP, [b"OPTIONS", HANDSHAKE, b"OPTIONS"]),
        (6379, b"", Protocol.OTHER, []),
    ],
)
async def test_only_an_answer_in_http_counts_and_databases_are_not_asked(target_port, answer, protocol, requests):
    seen = []

    async def serve(reader, writer):
        request = await reader.read(1 << 16)
        seen.append(HANDSHAKE if request.startswith(HANDSHAKE) else request.split()[0])
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        endpoint = Endpoint("web", server.sockets[0].getsockname()[1], target_port)
        asked = await with_protocol(endpoint, VirtualClock())
    assert (asked.protocol, asked.uses_tls, seen) == (protocol, False, requests)


@pytest.mark.parametrize(
    "refusal", [b"", b"\x15\x03\x03\x00\x02\x02\x50", BAD_REQUEST], ids=["hang-up", "alert", "400"]
)
@pytest.mark.parametrize(("status", "gateway_status"), [(200, 0), (502, 502)])
async def test_a_server_that_requires_tls_gets_an_https_url(tmp_path, refusal, status, gateway_status):
    Authority(tmp_path).write_server("server")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")

    def serve():
        with listener.accept()[0] as plain:
            plain.recv(1 << 16)
            plain.sendall(refusal)
        with context.wrap_socket(listener.accept()[0], server_side=True) as secure:
            secure.recv(1 << 16)
            secure.sendall(b"HTTP/1.1 %d \r\n\r\n" % status)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        port = listener.getsockname()[1]
        asked, _ = await asyncio.gather(with_protocol(Endpoint("web", port), VirtualClock()), asyncio.to_thread(serve))
    assert (asked.url, asked.protocol) == (f"https://localhost:{port}", Protocol.HTTP)
    assert asked.gateway_status == gateway_status


async def test_a_pod_that_hangs_up_as_it_is_replaced_does_not_hide_that_the_next_speaks_http():
    def serve():
        for answer in (b"", b"not TLS\r\n", b"HTTP/1.1 200 \r\n\r\n"):
            with listener.accept()[0] as connection:
                connection.recv(1 << 16)
                connection.sendall(answer)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(10)
        port = listener.getsockname()[1]
        asked, _ = await asyncio.gather(with_protocol(Endpoint("web", port), VirtualClock()), asyncio.to_thread(serve))
    assert (asked.url, asked.protocol) == (f"http://localhost:{port}", Protocol.HTTP)


async def test_a_port_is_asked_again_after_the_silence_of_a_pod_that_is_gone(monkeypatch):
    monkeypatch.setattr(
        "sextant._tools.project.deploying.listening._ask", AsyncMock(side_effect=[None, b"HTTP/1.1 200"])
    )
    assert (await with_protocol(Endpoint("web", 8000), VirtualClock())).protocol is Protocol.HTTP


def test_the_moved_port_of_a_generated_service_is_named():
    objects = workloads.generate_workload("web", taken := free_port())
    for obj in objects:
        obj["metadata"]["namespace"] = "default"
    (endpoint,) = expose(objects, {"web": objects[0]}, ports := LocalPorts([], "shop", {taken}), None)
    reason = f"port {taken} is reserved for the cluster's own systems"
    assert ports.warnings == [f"web is published at port {endpoint.port} in place of {taken}: {reason}"]


@pytest.mark.parametrize(
    ("sockets", "remedy"),
    [
        ([("::", 5173), ("::", 3000)], ""),
        ([("127.0.0.1", 5173), ("::", 3000)], "listen on 0.0.0.0"),
        ([("::", 3000)], "listen on 5173, or name 3000 in its place in ports, EXPOSE or the probe"),
        ([("127.0.0.1", 3000)], "listen on 0.0.0.0:5173"),
        ([("::", 5005), ("::", 41234)], ""),
    ],
)
def test_the_advice_fits_the_sockets(sockets, remedy):
    assert port_mismatch(CONTAINER, sockets).partition(": ")[2] == remedy


async def test_a_debuggers_ports_are_not_the_applications(monkeypatch):
    sockets = [("127.0.0.1", 5679), ("127.0.0.1", 41234), ("127.0.0.1", 8000)]
    monkeypatch.setattr("sextant._tools.diagnosis.sockets.listening_sockets", lambda _: sockets)
    annotations = {f"{DEBUG_PORT_ANNOTATION}5679": "web"}
    assert await application_sockets({"metadata": {"uid": "1", "annotations": annotations}}) == sockets[2:]
    assert await application_sockets({"metadata": {"uid": "1"}}) == sockets


@pytest.mark.parametrize(("is_logging", "verdict"), [(False, "failed"), (True, "is not ready after 180 s")])
async def test_a_program_at_rest_on_another_port_fails_before_the_timeout(monkeypatch, is_logging, verdict):
    monkeypatch.setattr("sextant._tools.diagnosis.sockets.listening_sockets", lambda _: [("::", 3000)])
    status = {"containerStatuses": [{"name": "web", "state": {"running": {"startedAt": ""}}}]}
    metadata, spec = {"name": "web", "namespace": "a", "uid": "1"}, {"containers": [CONTAINER], "nodeName": "n"}
    pod = {"kind": "Pod", "metadata": metadata, "spec": spec, "status": status}
    clock = SimpleNamespace(seconds=0, monotonic=lambda: clock.seconds)

    async def sleep(_seconds):
        clock.seconds += 6

    async def log(*_, **__):
        return SimpleNamespace(body=b"\x1bc\x1b[2K\x1b[32mVITE\x1b[0m %d" % (clock.seconds * is_logging))

    clock.sleep, client = sleep, SimpleNamespace(clock=clock, get=AsyncMock(return_value=pod), request=log)
    client.list = AsyncMock(side_effect=lambda kind, *_, **__: {"items": [pod] if kind == PODS else []})
    failures, causes = {}, {}
    await Rollout(client, "shop", [Applied(PODS, pod, None)], print, failures, causes).wait(180)
    first, *_, last = failures["pod/web"].splitlines()
    assert first.startswith(f"pod/web {verdict}: ")
    assert "it listens on [::]:3000, but the port 5173 is expected" in first
    assert (last.split()[0], causes) == ("VITE", {"pod/web": Cause.PORT})


@pytest.mark.parametrize(("seconds", "left", "status"), [(60, [], 0), (0, [503, 504, 404], 502)])
async def test_a_proxy_is_ready_once_its_upstream_answers(monkeypatch, seconds, left, status):
    monkeypatch.setattr("sextant._tools.project.deploying.listening._RETRY_SECONDS", 0.01)
    statuses, said = [502, 503, 504, 404], []

    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(f"HTTP/1.1 {statuses.pop(0)} Status\r\n\r\n".encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        endpoint = Endpoint("proxy", server.sockets[0].getsockname()[1])
        asked = await with_upstream(endpoint, SystemClock(), said.append, seconds)
    assert (statuses, asked.gateway_status, asked.protocol) == (left, status, Protocol.HTTP)
    assert said == ["waiting for the server behind proxy"] * bool(seconds)


def test_a_carriage_return_in_a_mount_point_does_not_hide_a_pod(tmp_path, monkeypatch):
    (tmp_path / "1/net").mkdir(parents=True)
    (tmp_path / "1/net/tcp").write_text("")
    (tmp_path / "1/mountinfo").write_bytes(
        b"1 0 8:1 / /a\rb\rc rw - ext4 /dev/sda1 rw\n2 0 8:1 /pods/u/log /dev/termination-log rw - ext4 /dev/sda1 rw\n"
    )
    monkeypatch.setattr("sextant._tools.diagnosis.sockets.Path", lambda _: tmp_path)
    monkeypatch.setattr("sextant._tools.diagnosis.sockets.parse_listeners", lambda _: [("::", 3000)])
    assert listening_sockets("u") == [("::", 3000)]
