"""A whole API server in the test's own loop, without sockets."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, NamedTuple

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Headers, Peer, TLSIdentity
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import ControlPlaneFeatures, FeaturesConfig
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig

Json = dict[str, Any]


class Answer(NamedTuple):
    code: int
    body: Any
    headers: Headers

    @property
    def warnings(self) -> list[str]:
        return self.headers.get_all("warning")


class Api:
    """Requests as one user; bodies are JSON."""

    def __init__(self, server: ApiServer, user: str = "admin", groups: tuple[str, ...] = ("system:masters",)) -> None:
        self.server = server
        identity = TLSIdentity(user, groups) if user else None
        self.transport = InProcessTransport(server.handler, Peer("in-process", identity=identity))

    def as_user(self, user: str, *groups: str) -> Api:
        return Api(self.server, user, groups)

    async def request(self, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        fields = [("content-type", "application/json"), ("user-agent", "test/1")]
        fields = [item for item in fields if item[0].replace("-", "_") not in headers]
        fields += [(name.replace("_", "-"), value) for name, value in headers.items()]
        raw = b"" if body is None else orjson.dumps(body)
        reply = await self.transport.request(method, path, headers=fields, body=raw)
        try:
            parsed = orjson.loads(reply.body) if reply.body else None
        except orjson.JSONDecodeError:
            parsed = reply.body.decode(errors="replace")
        return Answer(reply.status, parsed, reply.headers)

    async def get(self, path: str, **headers: str) -> Answer:
        return await self.request("GET", path, **headers)

    async def post(self, path: str, body: Any) -> Answer:
        return await self.request("POST", path, body)

    async def put(self, path: str, body: Any) -> Answer:
        return await self.request("PUT", path, body)

    async def merge(self, path: str, body: Any) -> Answer:
        return await self.request("PATCH", path, body, content_type="application/merge-patch+json")

    async def delete(self, path: str) -> Answer:
        return await self.request("DELETE", path)


Starter = Callable[[], Awaitable[Api]]


@pytest.fixture
async def start(tmp_path: Path) -> AsyncIterator[Starter]:
    """Starts a server on the same data each time; one that was started before is stopped first."""
    clock = SystemClock()
    running: list[AsyncExitStack] = []

    async def stop() -> None:
        while running:
            await running.pop().aclose()

    async def begin() -> Api:
        await stop()
        stack = AsyncExitStack()
        running.append(stack)
        engine = local_engine(tmp_path, clock)
        await engine.start(await stack.enter_async_context(StandaloneHost("store", clock)))
        stack.push_async_callback(engine.stop)
        edges = ControlPlaneFeatures(FeaturesConfig(advertise=("192.0.2.1", 6443)))
        server = ApiServer(engine, ApiServerConfig(seed=1), clock, extensions=[edges])
        host = await stack.enter_async_context(StandaloneHost("apiserver", clock))
        await server.start(host)
        stack.push_async_callback(server.stop)
        stack.push_async_callback(edges.close)
        return Api(server)

    yield begin
    await stop()


@pytest.fixture
async def api(start: Starter) -> Api:
    return await start()


@pytest.fixture
def eventually() -> Callable[[Callable[[], Awaitable[bool]]], Awaitable[None]]:
    """Waits until a condition holds."""
    clock = SystemClock()

    async def wait(condition: Callable[[], Awaitable[bool]]) -> None:
        deadline = clock.monotonic() + 40
        while not await condition():
            assert clock.monotonic() < deadline, "the condition did not come true"
            await clock.sleep(0.01)

    return wait
