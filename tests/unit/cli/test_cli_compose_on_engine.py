"""``sextant compose`` against an engine that sends prepared replies, and the flags of ``config``."""

import json
import socket
import struct
import subprocess
import sys
import threading
from socketserver import StreamRequestHandler, UnixStreamServer
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats import yamlio
from sextant._tools.compose import labels
from sextant._tools.compose.engine.client import NoEngineError, Stream
from sextant._tools.compose.engine.lines import print_stream
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.locating import _finds_engine
from sextant._tools.compose.output import Output
from sextant._tools.compose.printer import Printer
from tests.unit.cli.test_cli_compose_command import compose, folder  # noqa: F401 - a fixture

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.multiplexed-stream\r\n"
SLOW_IMPORTS = (
    "asyncio", "ssl", "hashlib", "http.client", "logging", "msgspec", "tarfile", "subprocess", "traceback",
    "sextant._shared.wire", "sextant._shared.kube.client",
    "sextant._cluster.settings", "sextant._tools.dev.pipeline",
    "sextant._tools.compose.workloads", "sextant._tools.compose.cluster",
    "sextant._tools.compose.convergence",
)  # fmt: skip


def frame(stream, data):
    return struct.pack(">BxxxI", stream, len(data)) + data


def summary(key, directory, namespace):
    own = {labels.PROJECT: "shop", labels.SERVICE: "web", labels.NUMBER: "1", labels.CONTAINER_NAME: "shop-web-1"}
    own |= {labels.WORKING_DIR: str(directory), labels.CONFIG_FILES: f"{directory}/compose.yaml"}
    own |= {labels.CONFIG_HASH: "hash", labels.IMAGE_ID: "sha256:built"}
    return {
        "Id": key, "Names": [f"/shop-web-1-{key}"], "Image": "web", "Command": "serve", "Created": 0, "Labels": own,
        "State": "running", "Status": "Up 1 second (healthy)", "Mounts": [], "NetworkSettings": {"Networks": {"a": {}}},
        "Ports": [{"IP": "127.0.0.1", "PrivatePort": 80, "PublicPort": 8000, "Type": "tcp"}],
        "Sextant": namespace and {"Project": "shop", "Namespace": namespace},
        "ImageID": "sha256:built" if namespace else "sha256:committed",
    }  # fmt: skip


@pytest.fixture
def replies(tmp_path, monkeypatch):
    here = tmp_path / "shop"
    replies = {
        "/containers/json": [summary("heir", here, None), summary("twin", "/b/shop", "b"), summary("own", here, "a")],
        "/sextant/workloads": [],
        "/containers/own/logs": frame(1, b"listening\n"),
        "/containers/own/exec": {"Id": "e"},
        "/exec/e/start": frame(1, b"out\n") + frame(2, b"err\n"),
        "/exec/e/json": {"ExitCode": 3, "Pid": 9},
    }

    class Handler(StreamRequestHandler):
        def handle(self):
            request, *_ = iter(self.rfile.readline, b"\r\n")
            body = replies[request.split()[1].decode().partition("?")[0].removeprefix("/v1.45")]
            self.wfile.write(HEAD + b"\r\n" + (body if isinstance(body, bytes) else json.dumps(body).encode()))

    monkeypatch.chdir(Layout(tmp_path / "data").create().run)  # the whole path may be too long for a socket
    with UnixStreamServer("docker.sock", Handler) as server:
        monkeypatch.chdir(here)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield replies
        server.shutdown()


def test_a_project_has_neither_a_namesakes_containers_nor_those_that_inherit_its_labels(replies):
    row = json.loads(compose("ps --format json").stdout)
    assert [row[name] for name in ("ID", "Name", "Health", "Networks")] == ["own", "shop-web-1", "healthy", "a"]
    assert compose("port web 80").stdout == "127.0.0.1:8000\n"


def test_ps_joins_consecutive_ports(replies):
    ports = replies["/containers/json"][-1]["Ports"]
    ports += [{"PrivatePort": number, "Type": "tcp"} for number in (90, 91, 93)]
    ports += [{"IP": "::1", "PrivatePort": number, "PublicPort": number, "Type": "udp"} for number in (5, 6)]
    assert compose("ps --format {{.Ports}}").stdout == "[::1]:5-6->5-6/udp, 90-91/tcp, 93/tcp, 127.0.0.1:8000->80/tcp\n"


def test_exec_tells_a_failed_start_from_a_failed_command(replies):
    result = compose("exec -T -i=false web x")
    assert (result.exit_code, result.stdout, result.stderr) == (3, "out\n", "err\n")
    replies |= {
        "/exec/e/start": frame(1, b"executable file not found\r\n"),
        "/exec/e/json": {"ExitCode": 126, "Pid": 0},
    }
    result = compose("exec -T -i=false web x")
    assert (result.exit_code, result.stdout, result.stderr) == (127, "", "executable file not found\n")


@pytest.mark.parametrize(
    ("line", "text"), [("ps", "shop-web-1"), ("logs", "web-1  | listening"), ("exec -i=false web x", "out\n")]
)
def test_the_everyday_verbs_import_nothing_slow(replies, line, text):
    script = "import sys, sextant._tools.cli.main as m\n"
    script += "try: m.main(sys.argv[1:])\nfinally: print(*sys.modules, file=sys.stderr)"
    command = [sys.executable, "-c", script, "compose", *line.split()]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert text in result.stdout, result.stderr
    assert set(SLOW_IMPORTS) & set(result.stderr.split()) == set()


def test_logs_of_an_index_are_those_of_one_container_which_must_exist(replies):
    assert compose("logs --index 1 web").stdout == "web-1  | listening\n"
    assert 'service "web" is not running container #2' in compose("logs --index 2 web").stderr


def chunked(data, size, end=b"0\r\n\r\n"):
    near, far = socket.socketpair()
    pieces = (data[start : start + size] for start in range(0, len(data), size))
    body = b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces)
    with far:
        far.sendall(HEAD + b"Transfer-Encoding: chunked\r\n\r\n" + body + end)
    return Stream(near)


def test_lines_are_whole_however_they_arrive(capsysbinary):
    data = frame(1, b"a") + frame(2, b"\xff\n") + frame(1, b"b\n\nc")
    printer = Printer(SimpleNamespace(has_colours=False))
    for size in range(1, len(data) + 1):
        print_stream(printer, "x", chunked(data, size), keeps_stderr=True)
        assert capsysbinary.readouterr() == (b"x  | ab\nx  | \nx  | c\n", b"x  | \xff\n")


def test_a_reply_that_is_cut_off_is_an_error():
    with pytest.raises(NoEngineError):
        chunked(b"[]", 1, end=b"").json()


async def test_a_silent_engine_with_containers_is_not_taken_for_none(tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._systems.containers.docker.access._LISTEN_SECONDS", 0)
    session = SimpleNamespace(layout=Layout(tmp_path / "data"))
    assert not await _finds_engine(session, is_starting=True)
    (session.layout.runtime / "docker/containers/a").mkdir(parents=True)
    with pytest.raises(RefusalError, match="does not answer"):
        await _finds_engine(session, is_starting=False)


def test_config_keeps_extensions_and_can_leave_variables(tmp_path):
    (tmp_path / "shop/compose.yaml").write_text(
        'x-a: [[1, {b: " c\\n \\n\\n"}], {}]\n'
        'services: {web: {image: a, x-b: 0, ports: ["${P:-${Q:-1}}:80"], init: "${I-true}"}}'
    )
    text = compose("config").stdout
    assert yamlio.load(text)["x-a"] == [[1, {"b": " c\n \n\n"}], {}]
    assert (
        '      - mode: ingress\n        target: 80\n        published: "1"\n        protocol: tcp\n    x-b: 0' in text
    )
    assert "- ${P:-${Q:-1}}:80" in compose("config --no-interpolate").stdout
    variables = json.loads(compose("config --variables --format json").stdout)
    assert {name: one["DefaultValue"] for name, one in variables.items()} == {"I": "true", "P": "${Q:-1}", "Q": "1"}


def test_config_can_skip_checks_and_env_files(tmp_path):
    (tmp_path / "shop/compose.yaml").write_text("services: {web: {env_file: gone}}")
    assert [compose(f"config --services {flag}").exit_code for flag in ("", "--no-consistency")] == [1, 0]
    assert "shop/gone" in compose("config --no-consistency --no-env-resolution").stdout


@pytest.mark.parametrize(("program", "stream"), [("sextant", "err"), ("docker", "out"), ("docker-compose", "out")])
def test_the_steps_of_a_build_are_on_standard_output_only_under_dockers_names(monkeypatch, capfd, program, stream):
    monkeypatch.setattr(sys, "argv", [f"/usr/local/bin/{program}"])
    output = Output(SimpleNamespace(progress="auto", no_ansi=True))
    output.builds_use_stdout = True
    output.build_progress("STEP 1")
    assert capfd.readouterr()._asdict() == {"out": "", "err": "", stream: "STEP 1\n"}
