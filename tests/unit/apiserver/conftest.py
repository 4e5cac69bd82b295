"""A whole API server in the test's own event loop, on a store in a temporary directory."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import orjson
import pytest

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import ClientStream, Headers, Peer
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


@dataclass
class Reply:
    status: int
    headers: Headers
    body: bytes

    @property
    def json(self) -> dict[str, Any]:
        return orjson.loads(self.body)

    @property
    def message(self) -> str:
        return self.json["message"]

    @property
    def warnings(self) -> list[str]:
        return self.headers.get_all("warning")


@dataclass
class Events:
    """The events of a watch, in order."""

    stream: ClientStream
    _rest: bytes = b""
    _ready: list[dict[str, Any]] = field(default_factory=list)

    async def next(self) -> dict[str, Any] | None:
        """The next event, None at the end of the watch."""
        while not self._ready:
            piece = await self.stream.read()
            if not piece:
                return None
            *lines, self._rest = (self._rest + piece).split(b"\n")
            self._ready = [orjson.loads(line) for line in lines]
        return self._ready.pop(0)

    async def take(self, count: int) -> list[tuple[str, str]]:
        """(type, object name) of the next events."""
        found = []
        for _ in range(count):
            event = await self.next()
            assert event is not None
            found.append((event["type"], event["object"]["metadata"].get("name", "")))
        return found


class Api:
    """A client for tests."""

    def __init__(self, server: ApiServer) -> None:
        self.server = server
        self.transport = InProcessTransport(server.handler, Peer("in-process"))

    async def call(
        self, method: str, target: str, body: Any = None, *, content_type: str = "application/json", **headers: str
    ) -> Reply:
        data = body if isinstance(body, bytes) else b"" if body is None else orjson.dumps(body)
        pairs = [("content-type", content_type), *((k.replace("_", "-"), v) for k, v in headers.items())]
        reply = await self.transport.request(method, target, headers=pairs, body=data)
        return Reply(reply.status, reply.headers, reply.body)

    async def get(self, target: str, **headers: str) -> Reply:
        return await self.call("GET", target, **headers)

    async def post(self, target: str, body: Any, **headers: str) -> Reply:
        return await self.call("POST", target, body, **headers)

    async def put(self, target: str, body: Any, **headers: str) -> Reply:
        return await self.call("PUT", target, body, **headers)

    async def delete(self, target: str, body: Any = None, **headers: str) -> Reply:
        return await self.call("DELETE", target, body, **headers)

    async def patch(self, target: str, body: Any, kind: str = "merge-patch+json") -> Reply:
        return await self.call("PATCH", target, body, content_type=f"application/{kind}")

    async def apply(self, target: str, body: Any, manager: str, *, force: bool = False) -> Reply:
        query = f"?fieldManager={manager}{'&force=true' if force else ''}"
        return await self.patch(target + query, body, "apply-patch+yaml")

    async def watch(self, target: str, **headers: str) -> Events:
        separator = "&" if "?" in target else "?"
        pairs = [(key.replace("_", "-"), value) for key, value in headers.items()]
        return Events(await self.transport.stream("GET", f"{target}{separator}watch=1", headers=pairs))

    async def config_map(self, name: str, namespace: str = "default", **metadata: Any) -> dict[str, Any]:
        reply = await self.post(
            f"/api/v1/namespaces/{namespace}/configmaps", {"metadata": {"name": name, **metadata}, "data": {"a": "b"}}
        )
        assert reply.status == 201, reply.body
        return reply.json


@asynccontextmanager
async def running_api(directory, clock: Clock | None = None, **options: Any) -> AsyncIterator[Api]:
    async with StandaloneHost("apiserver", SystemClock()) as host:
        engine = local_engine(directory, SystemClock())
        await engine.start(host)
        server = ApiServer(engine, ApiServerConfig(seed=1), clock, **options)
        await server.start(host)
        api = Api(server)
        for namespace in ("default", "other"):
            await api.post("/api/v1/namespaces", {"metadata": {"name": namespace}})
            await api.post(f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": "default"}})
        try:
            yield api
        finally:
            await server.stop()
            await engine.stop()


@pytest.fixture
async def api(tmp_path):
    async with running_api(tmp_path) as running:
        yield running
