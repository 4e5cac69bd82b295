"""exec and logs against a server that speaks a kubelet's channels over TLS, with the command in a subprocess."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._shared.wire.http.messages import Request, Response, WebSocketResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.cli.kubectl.podlogs import LogRequest

pytestmark = pytest.mark.ci

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "p", "namespace": "default"},
    "spec": {
        "initContainers": [{"name": "init"}],
        "containers": [{"name": "a", "ports": [{"name": "web", "containerPort": 8080}]}, {"name": "b"}],
    },
    "status": {"phase": "Running"},
}
SUCCESS = {"kind": "Status", "status": "Success"}
PODS = "/api/v1/namespaces/default/pods/p"


def ended_with(code):
    causes = [{"reason": "ExitCode", "message": str(code)}]
    return {"kind": "Status", "status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": causes}}


class Kubelet:
    """Runs commands that it only plays: echo, cat, fail, size, drop."""

    def __init__(self):
        self.queries = []

    async def handle(self, request: Request):
        query = request.query()
        self.queries.append((request.path, query))
        if request.path == PODS:
            return Response(200, [("content-type", "application/json")], orjson.dumps(POD))
        if request.path == f"{PODS}/log":
            return Response(200, [("content-type", "text/plain")], b"one\ntwo\xff\nthree")
        if request.path == f"{PODS}/exec":
            protocol = request.websocket_protocols[0]
            return WebSocketResponse(lambda socket: self.play(socket, query), protocol)
        if request.path == f"{PODS}/portforward":
            return WebSocketResponse(lambda socket: self.forward(socket, query), "v4.channel.k8s.io")
        return Response(
            404, [("content-type", "application/json")], b'{"kind":"Status","reason":"NotFound","code":404}'
        )

    async def forward(self, socket, query):
        port = int(query["port"][0]).to_bytes(2, "little")
        await socket.send(b"\0" + port)
        await socket.send(b"\1" + port)
        message = await socket.receive()
        await socket.send(b"\0got " + message[1:])
        if message[1:] == b"bad":
            await socket.send(b"\1connection refused")

    async def play(self, socket, query):
        name, *words = query["command"]
        await getattr(self, name)(socket, words)

    async def echo(self, socket, words):
        await socket.send(b"\x01" + " ".join(words).encode() + b"\n")
        await socket.send(b"\x02to stderr\n")
        await socket.send(b"\x03" + orjson.dumps(SUCCESS))

    async def fail(self, socket, words):
        await socket.send(b"\x03" + orjson.dumps(ended_with(words[0])))

    async def refuse(self, socket, _words):
        await socket.send(b"\x03" + orjson.dumps({"status": "Failure", "message": "no such program"}))

    async def drop(self, socket, _words):
        await socket.close(1011, "gone")

    async def cat(self, socket, _words):
        while (message := await socket.receive()) not in (b"\xff\x00", None):
            await socket.send(b"\x01" + message[1:])
        await socket.send(b"\x03" + orjson.dumps(SUCCESS))

    async def size(self, socket, _words):
        message = await socket.receive()
        await socket.send(b"\x01" + message[1:] + b"\n")
        await socket.send(b"\x03" + orjson.dumps(SUCCESS))


@pytest.fixture(scope="module")
def kubelet(beside, tmp_path_factory):
    directory = tmp_path_factory.mktemp("kubelet")
    pki = ClusterPKI(directory / "pki", SystemClock())
    pki.ensure()
    pair, admin, found = pki.server(), pki.admin(), Kubelet()
    server = HttpServer(
        found.handle,
        [TCPListener("127.0.0.1", 0, ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file)))],
    )

    @asynccontextmanager
    async def serve():
        async with running({"server": server}):
            host, port = server.addresses[0]
            keys = (pki.ca_bundle(), admin.certificate.read_bytes(), admin.key.read_bytes())
            write(directory / "kubeconfig", single_user(f"https://{host}:{port}", "admin", *keys))
            yield found

    with beside(serve):
        found.kubeconfig = directory / "kubeconfig"
        yield found


def sextant(kubelet, *arguments, **options):
    return subprocess.run(
        [sys.executable, "-m", "sextant", *arguments],
        env={**os.environ, "KUBECONFIG": str(kubelet.kubeconfig)},
        capture_output=True,
        timeout=30,
        check=False,
        **options,
    )


def test_output_and_exit_code(kubelet):
    result = sextant(kubelet, "exec", "p", "-c", "b", "--", "echo", "-x", "two words")
    assert (result.returncode, result.stdout, result.stderr) == (0, b"-x two words\n", b"to stderr\n")
    assert kubelet.queries[-1][1]["container"] == ["b"]
    assert "stdin" not in kubelet.queries[-1][1]


def test_the_exit_code_is_the_commands(kubelet):
    result = sextant(kubelet, "exec", "p", "-c", "a", "--", "fail", "42")
    assert (result.returncode, result.stderr) == (42, b"command terminated with exit code 42\n")


def test_standard_input_from_a_pipe_and_from_a_file(kubelet, tmp_path):
    data = os.urandom(300_000)
    piped = sextant(kubelet, "exec", "-i", "p", "-c", "a", "--", "cat", input=data)
    assert (piped.returncode, piped.stdout, piped.stderr) == (0, data, b"")
    (tmp_path / "data").write_bytes(data)
    with (tmp_path / "data").open("rb") as file:
        assert sextant(kubelet, "exec", "-i", "p", "-c", "a", "--", "cat", stdin=file).stdout == data


def test_a_command_that_cannot_run(kubelet):
    result = sextant(kubelet, "exec", "p", "-c", "a", "--", "refuse")
    assert (result.returncode, result.stderr) == (1, b"error: no such program\n")


def test_a_connection_that_breaks(kubelet):
    result = sextant(kubelet, "exec", "p", "-c", "a", "--", "drop")
    assert result.returncode == 1
    assert b"exit code arrived" in result.stderr


def test_containers_by_default_and_by_mistake(kubelet):
    result = sextant(kubelet, "exec", "p", "--", "echo")
    assert result.stderr.startswith(b'Defaulted container "a" out of: init (init), a, b\n')
    result = sextant(kubelet, "exec", "p", "-c", "z", "--", "echo")
    assert result.stderr == b"error: container z is not valid for pod p (it has: init (init), a, b)\n"


def test_a_terminal_is_raw_and_its_size_is_told(kubelet):
    controller, terminal = os.openpty()
    os.set_blocking(controller, False)
    with os.fdopen(terminal, "rb", buffering=0) as stdin:
        result = sextant(kubelet, "exec", "-it", "p", "-c", "a", "--", "size", stdin=stdin)
    os.close(controller)
    assert result.returncode == 0
    assert set(orjson.loads(result.stdout)) == {"Width", "Height"}
    assert kubelet.queries[-1][1]["tty"] == ["true"]
    assert "stderr" not in kubelet.queries[-1][1]


def test_no_terminal_is_said(kubelet):
    result = sextant(kubelet, "exec", "-it", "p", "-c", "a", "--", "cat", input=b"x")
    assert result.stdout == b"x"
    assert result.stderr.startswith(b"Unable to use a TTY")


def test_logs_are_passed_on_byte_for_byte(kubelet):
    result = sextant(kubelet, "logs", "p", "a", "--tail=5", "--since=2m", "--timestamps", "-p")
    assert (result.returncode, result.stdout) == (0, b"one\ntwo\xff\nthree")
    query = kubelet.queries[-1][1]
    assert query == {
        "container": ["a"],
        "previous": ["true"],
        "timestamps": ["true"],
        "tailLines": ["5"],
        "sinceSeconds": ["120"],
    }


@pytest.mark.parametrize(("tail", "lines"), [(None, "10"), (-1, None), (0, "0")])
def test_a_selector_limits_logs_only_without_tail(tail, lines):
    assert dict(LogRequest(selector="a=b", tail=tail).query("c")).get("tailLines") == lines


def test_logs_of_all_containers_with_prefixes(kubelet):
    result = sextant(kubelet, "logs", "p", "--all-containers", "--prefix")
    lines = result.stdout.split(b"[pod/p/")
    assert [line.partition(b"]")[0] for line in lines[1:]] == [b"init"] * 3 + [b"a"] * 3 + [b"b"] * 3


@pytest.mark.parametrize(
    "arguments", [(), ("p", "-l", "a=b"), ("p", "--since=1m", "--since-time=2026-01-01T00:00:00Z")]
)
def test_logs_wants_one_way_of_naming(kubelet, arguments):
    assert sextant(kubelet, "logs", *arguments).returncode == 2


def test_a_port_leads_into_the_pod(kubelet):
    words = [sys.executable, "-m", "sextant", "port-forward", "p", ":web"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        words, env={**os.environ, "KUBECONFIG": str(kubelet.kubeconfig)}, stdout=pipe, stderr=pipe, text=True
    ) as process:
        said = process.stdout.readline()
        assert said.endswith(" -> 8080\n")
        address = said.split()[2].split(":")
        for text in (b"hello", b"bad"):
            with socket.create_connection((address[0], int(address[1])), timeout=20) as connection:
                connection.sendall(text)
                assert connection.makefile("rb").read() == b"got " + text
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=20)
    assert process.returncode == 130
    assert "error: an error occurred forwarding port 8080: connection refused" in errors


@pytest.mark.parametrize(
    ("port", "message"),
    [
        (":ssh", "Pod p does not have a named port 'ssh' (it has: web)"),
        ("99999", "'99999' is not PORT, LOCAL:REMOTE or :REMOTE"),
        ("x:80", "'x:80' is not PORT, LOCAL:REMOTE or :REMOTE"),
    ],
)
def test_ports_that_cannot_be_forwarded(kubelet, port, message):
    result = sextant(kubelet, "port-forward", "p", port)
    assert result.returncode == 1
    assert message in result.stderr.decode()
