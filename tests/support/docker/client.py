"""A small client of the Engine API, which sends what it is given and hides nothing of the reply."""

import contextlib
import io
import json
import socket
import struct
import tarfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage, HTTPResponse, parse_headers
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.support.clusters import Result
from tests.support.docker.images import IMAGE

API_VERSION = "1.45"
TIMEOUT_SECONDS = 60
FRAME_HEADER = struct.Struct(">B3xI")


@dataclass(frozen=True)
class Reply:
    status: int
    headers: HTTPMessage
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def message(self) -> str:
        return self.json["message"]

    @property
    def documents(self) -> list[Any]:
        return [json.loads(line) for line in self.body.splitlines() if line.strip()]

    @property
    def streams(self) -> tuple[bytes, bytes]:
        return demultiplex(self.body)


def demultiplex(data: bytes) -> tuple[bytes, bytes]:
    """Return standard output and standard error. A terminal's output has no frames, and is all standard output."""
    if data[1:4] != bytes(3):
        return data, b""
    out, err, source = bytearray(), bytearray(), io.BytesIO(data)
    while header := source.read(FRAME_HEADER.size):
        stream, size = FRAME_HEADER.unpack(header)
        (out if stream == 1 else err).extend(source.read(size))
    return bytes(out), bytes(err)


def tar_of(files: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def target_of(path: str, query: Mapping[str, Any]) -> str:
    """Add the API's version unless the path has one. A query's values are sent as JSON unless they are text."""
    if not path.startswith("/v1."):
        path = f"/v{API_VERSION}{path}"
    texts = {key: value if isinstance(value, str) else json.dumps(value) for key, value in query.items()}
    return f"{path}?{urlencode(texts)}" if texts else path


class Client:
    """Each request has a connection of its own. Keywords are its query; a dict or list as its body is sent as JSON."""

    def __init__(self, socket_path: Path) -> None:
        self.socket = socket_path

    @contextlib.contextmanager
    def _sent(self, method: str, target: str, body: Any, headers: Mapping[str, str]) -> Iterator[HTTPConnection]:
        if isinstance(body, dict | list):
            body = json.dumps(body).encode()
            if "content-type" not in map(str.lower, headers):
                headers = {"Content-Type": "application/json", **headers}
        with contextlib.closing(HTTPConnection("docker")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT_SECONDS)
            connection.sock.connect(str(self.socket))
            with contextlib.suppress(BrokenPipeError):  # a refusal can come before the body's end
                connection.request(method, target, body, headers)
            yield connection

    @contextlib.contextmanager
    def stream(self, method: str, path: str, body: Any = None, /, *, headers=None, **query) -> Iterator[HTTPResponse]:
        with (
            self._sent(method, target_of(path, query), body, headers or {}) as connection,
            connection.getresponse() as response,
        ):
            yield response

    @contextlib.contextmanager
    def hijack(self, path: str, body: Any = None, /, **query) -> Iterator[socket.socket]:
        """Upgrade the connection, as attach and exec do, and give its socket after the reply's head."""
        with self._sent("POST", target_of(path, query), body, {"Connection": "Upgrade", "Upgrade": "tcp"}) as sent:
            with sent.sock.makefile("rb", buffering=0) as head:
                status_line = head.readline()
                parse_headers(head)
            assert b" 101 " in status_line, status_line
            yield sent.sock

    def request(self, method: str, path: str, body: Any = None, /, **query) -> Reply:
        with self.stream(method, path, body, **query) as response:
            return Reply(response.status, response.headers, response.read())

    def ok(self, method: str, path: str, body: Any = None, /, **query) -> Any:
        """Send what must succeed. Return the reply's JSON, the last document of a stream, or None."""
        reply = self.request(method, path, body, **query)
        assert reply.status < 300, f"{method} {path}: {reply.status} {reply.text}"
        if not reply.body or reply.headers.get_content_type() != "application/json":
            return None
        last = reply.documents[-1]
        assert "errorDetail" not in (last or ()), f"{method} {path}: {last}"
        return last

    def create(self, script: str = "true", name: str = "", **config) -> str:
        body = {"Image": IMAGE, "Cmd": ["sh", "-c", script], **config}
        return self.ok("POST", "/containers/create", body, name=name)["Id"]

    def start(self, script: str, name: str = "", **config) -> str:
        container = self.create(script, name, **config)
        self.ok("POST", f"/containers/{container}/start")
        return container

    def run(self, script: str, name: str = "", **config) -> Result:
        container = self.start(script, name, **config)
        code = self.wait(container)
        out, err = self.request("GET", f"/containers/{container}/logs", stdout=1, stderr=1).streams
        self.ok("DELETE", f"/containers/{container}", v=1)
        return Result(code, out.decode(), err.decode())

    def exec(self, container: str, script: str, **config) -> Result:
        body = {"Cmd": ["sh", "-c", script], "AttachStdout": True, "AttachStderr": True, **config}
        process = self.ok("POST", f"/containers/{container}/exec", body)["Id"]
        out, err = self.request("POST", f"/exec/{process}/start", {"Tty": body.get("Tty", False)}).streams
        return Result(self.ok("GET", f"/exec/{process}/json")["ExitCode"], out.decode(), err.decode())

    def inspect(self, container: str) -> dict[str, Any]:
        return self.ok("GET", f"/containers/{container}/json")

    def wait(self, container: str) -> int:
        return self.ok("POST", f"/containers/{container}/wait")["StatusCode"]
