"""A scripted server at the byte boundary: each request takes the next answer of the script."""

import asyncio
from collections import deque
from typing import Any
from urllib.parse import parse_qs, urlsplit

import orjson
import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import ClientResponse, Headers, TransportError

JSON = Headers({"content-type": "application/json"})


class ScriptedStream:
    """The body of a watch, pushed by the test."""

    def __init__(self, status: int = 200, body: bytes | None = None) -> None:
        self.status = status
        self.headers = JSON
        self.is_closed = False
        self._pieces: asyncio.Queue[bytes | Exception] = asyncio.Queue()
        if body is not None:
            self._pieces.put_nowait(body)
            self._pieces.put_nowait(b"")

    async def read(self) -> bytes:
        piece = await self._pieces.get()
        if isinstance(piece, Exception):
            raise piece
        return piece

    async def close(self) -> None:
        self.is_closed = True

    def push(self, *events: tuple[str, dict[str, Any]]) -> ScriptedStream:
        lines = [orjson.dumps({"type": kind, "object": obj}) + b"\n" for kind, obj in events]
        self._pieces.put_nowait(b"".join(lines))
        return self

    def push_raw(self, piece: bytes) -> None:
        self._pieces.put_nowait(piece)

    def end(self) -> ScriptedStream:
        self._pieces.put_nowait(b"")
        return self

    def cut(self) -> ScriptedStream:
        self._pieces.put_nowait(TransportError("connection reset", sent=True))
        return self


class ScriptedTransport:
    """Answers in the order they were scripted; waits when the script has run out."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, str, dict[str, str], Any]] = []
        self._script: deque[Any] = deque()
        self._more = asyncio.Event()

    def answer(self, document: Any = None, status: int = 200, headers: dict[str, str] | None = None) -> None:
        self._add(
            ClientResponse(
                status, Headers({"content-type": "application/json", **(headers or {})}), orjson.dumps(document)
            )
        )

    def refuse(self, code: int, reason: str, message: str = "no", **details: Any) -> None:
        self._add((code, failure(code, reason, message, **details)))

    def fail(self) -> None:
        self._add(TransportError("connection refused", sent=False))

    def stream_answer(self, *events: tuple[str, dict[str, Any]]) -> ScriptedStream:
        stream = ScriptedStream()
        if events:
            stream.push(*events)
        self._add(stream)
        return stream

    async def request(self, method, target, *, headers=(), body=b"", timeout_seconds=None):
        answer = await self._next(method, target, body)
        if isinstance(answer, tuple):
            return ClientResponse(answer[0], JSON, orjson.dumps(answer[1]))
        assert isinstance(answer, ClientResponse), f"{method} {target} met the scripted {answer!r}"
        return answer

    async def stream(self, method, target, *, headers=(), body=b"", timeout_seconds=None):
        answer = await self._next(method, target, body)
        if isinstance(answer, tuple):
            return ScriptedStream(answer[0], orjson.dumps(answer[1]))
        assert isinstance(answer, ScriptedStream), f"{method} {target} met the scripted {answer!r}"
        return answer

    async def close(self) -> None: ...

    def query(self, number: int) -> dict[str, str]:
        return self.requests[number][2]

    def _add(self, answer: Any) -> None:
        self._script.append(answer)
        self._more.set()

    async def _next(self, method: str, target: str, body: bytes) -> Any:
        parts = urlsplit(target)
        query = {name: values[0] for name, values in parse_qs(parts.query).items()}
        self.requests.append((method, parts.path, query, orjson.loads(body) if body else None))
        while not self._script:
            self._more.clear()
            await self._more.wait()
        answer = self._script.popleft()
        if isinstance(answer, Exception):
            raise answer
        return answer


def failure(code: int, reason: str, message: str = "no", **details: Any) -> dict[str, Any]:
    status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason}
    return {**status, "message": message, "details": details}


def pod(name: str, version: int | str, **metadata: Any) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": "ns", "name": name, "resourceVersion": str(version), **metadata},
    }


def pod_list(version: int | str, *pods: dict[str, Any]) -> dict[str, Any]:
    return {"kind": "PodList", "apiVersion": "v1", "metadata": {"resourceVersion": str(version)}, "items": list(pods)}


def bookmark(version: int | str, *, initial_end: bool = False) -> tuple[str, dict[str, Any]]:
    metadata: dict[str, Any] = {"resourceVersion": str(version)}
    if initial_end:
        metadata["annotations"] = {"k8s.io/initial-events-end": "true"}
    return "BOOKMARK", {"kind": "Pod", "apiVersion": "v1", "metadata": metadata}


class Script:
    """The names above, for tests: test folders are not packages."""

    failure = staticmethod(failure)
    pod = staticmethod(pod)
    pod_list = staticmethod(pod_list)
    bookmark = staticmethod(bookmark)


@pytest.fixture
def script() -> type[Script]:
    return Script


@pytest.fixture
def clock() -> VirtualClock:
    return VirtualClock()


@pytest.fixture
def transport() -> ScriptedTransport:
    return ScriptedTransport()


@pytest.fixture
def client(transport: ScriptedTransport, clock: VirtualClock) -> RestClient:
    return RestClient(transport, clock=clock)
