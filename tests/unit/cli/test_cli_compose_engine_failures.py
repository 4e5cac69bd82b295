"""What ``sextant compose`` does when the engine is frozen, slow, or gives less than a handover needs."""

import base64
import io
import json
import tarfile
import threading
from socketserver import StreamRequestHandler, ThreadingUnixStreamServer
from types import SimpleNamespace

import pytest

from sextant._cluster.layout import Layout
from sextant._tools.compose.convergence import handover
from sextant._tools.compose.engine import client
from sextant._tools.compose.engine.client import Engine, NoEngineError
from sextant._tools.compose.engine.project import Project
from sextant._tools.compose.settings import Settings
from sextant._tools.project.errors import DevError

CONTAINER = SimpleNamespace(id="c", path="/containers/c", name="shop-db-1", service="db")
GONE = (404, {"message": "No such container: c"})


@pytest.fixture
def replies(tmp_path, monkeypatch):
    """By path, a status and a body and perhaps a header, or a function that returns them. Others get no reply."""
    replies, ending = {}, threading.Event()

    class Handler(StreamRequestHandler):
        def handle(self):
            request, *_ = iter(self.rfile.readline, b"\r\n")
            reply = replies.get(request.split()[1].decode().partition("?")[0].removeprefix("/v1.45"))
            if reply is None:
                ending.wait()
                return
            status, body, *headers = reply() if callable(reply) else reply
            head = "\r\n".join([f"HTTP/1.1 {status} Status", *headers, "", ""]).encode()
            self.wfile.write(head + (body if isinstance(body, bytes) else json.dumps(body).encode()))

    monkeypatch.chdir(Layout(tmp_path).create().run)  # the whole path may be too long for a socket
    with ThreadingUnixStreamServer("docker.sock", Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield replies
        ending.set()
        server.shutdown()


@pytest.mark.timeout(30)
@pytest.mark.usefixtures("replies")
@pytest.mark.parametrize("method", [Engine.post, Engine.put, Engine.delete])
def test_a_request_to_a_frozen_engine_ends(tmp_path, monkeypatch, method):
    monkeypatch.setattr(client, "_SILENCE_SECONDS", 0.01, raising=False)
    monkeypatch.setattr(client, "_READ_SECONDS", 0.05)
    with pytest.raises(NoEngineError, match="the engine does not answer: timed out"):
        method(Engine(Layout(tmp_path).docker_socket), "/containers/c")


def test_a_slow_reply_is_awaited_while_the_engine_answers_pings(replies, tmp_path, monkeypatch):
    monkeypatch.setattr(client, "_SILENCE_SECONDS", 0.01)
    pings = threading.Semaphore(0)

    def answer_ping():
        pings.release()
        return 200, b""

    def end_after_three_pings():
        return 200, {"StatusCode": sum(pings.acquire(timeout=60) for _ in range(3))}

    replies |= {"/_ping": answer_ping, "/containers/c/wait": end_after_three_pings}
    assert Engine(Layout(tmp_path).docker_socket).post("/containers/c/wait") == {"StatusCode": 3}


def archive_of(*names):
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w") as archive:
        for name in names:
            archive.addfile(tarfile.TarInfo(name))
    return file.getvalue()


def status_of(mode):
    return 200, b"", "X-Docker-Container-Path-Stat: " + base64.b64encode(json.dumps({"mode": mode}).encode()).decode()


@pytest.fixture
def keep_files(replies, tmp_path):
    replies["/containers/c/changes"] = 200, [{"Path": "/a", "Kind": 1}, {"Path": "/b", "Kind": 1}]
    replies["/containers/c/json"] = 200, {"Mounts": [], "HostConfig": {}, "State": {"Status": "exited"}}
    project = Project(Settings(data_dir=tmp_path))
    project.place = ("shop", "default")

    def keep():
        handover._keep_files(project, CONTAINER)
        return list(tmp_path.glob("set-aside/*/*"))

    return keep


def test_a_handover_stops_if_the_archive_lacks_a_changed_file(replies, keep_files):
    replies |= {"/containers/c/export": (200, archive_of("a")), "/containers/c/archive": status_of(0o644)}
    with pytest.raises(DevError, match="the engine's export lacks /b"):
        keep_files()
    replies["/containers/c/archive"] = status_of(1 << 24)  # a socket
    assert len(keep_files()) == 1


def test_a_handover_goes_on_after_a_404_only_if_the_container_is_gone(replies, keep_files):
    replies["/containers/c/export"] = 404, {"message": "No such image: sha256:0"}
    with pytest.raises(DevError, match="No such image"):
        keep_files()
    replies |= {"/containers/c/changes": GONE, "/containers/c/json": GONE}
    assert keep_files() == []
