"""A node under test: the real agent, a real API server in the process, a runtime without containers on a real socket.

The node's clock is virtual and runs as fast as the test lets it, so that minutes of back-off pass in a blink.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, TransportError
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.node.agent import NodeAgent, NodeConfig
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration
from sextant._systems.kubernetes.node.net.network import NodeNetworkConfig
from sextant._tools.testkit.fake_cri import FakeContainer, FakeRuntime

NODE = "node-1"
REAL_SECONDS = 60.0


def pod_of(name: str, *containers: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """A pod bound to the node under test."""
    return {
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "nodeName": NODE,
            "automountServiceAccountToken": False,
            "containers": list(containers) or [container("main")],
            **spec,
        },
    }


def container(name: str, **fields: Any) -> dict[str, Any]:
    return {"name": name, "image": "busybox:1", **fields}


class SwitchableTransport:
    """A transport that can be cut: requests then fail as against a server that is not there."""

    def __init__(self, inner: InProcessTransport) -> None:
        self.is_away = False
        self._inner = inner

    async def request(self, method: str, target: str, **options: Any) -> ClientResponse:
        self._check(method, target)
        return await self._inner.request(method, target, **options)

    async def stream(self, method: str, target: str, **options: Any) -> ClientStream:
        self._check(method, target)
        return await self._inner.stream(method, target, **options)

    def _check(self, method: str, target: str) -> None:
        if self.is_away:
            raise TransportError(f"{method} {target}: connection refused", sent=False)

    async def close(self) -> None:
        await self._inner.close()


def condition(status: dict[str, Any], kind: str) -> str:
    return next((one["status"] for one in status.get("conditions") or () if one["type"] == kind), "")


class Threads(ThreadPoolExecutor):
    """Runs ``asyncio.to_thread``, and knows what is under way."""

    def __init__(self) -> None:
        super().__init__()
        self.busy: set[Future[Any]] = set()

    def submit(self, *arguments: Any, **keywords: Any) -> Future[Any]:
        future = super().submit(*arguments, **keywords)
        self.busy.add(future)
        future.add_done_callback(self.busy.discard)
        return future


class World:
    """The cluster of one test. ``start`` and ``kill`` begin and end the agent; all else lives on."""

    pod_of = staticmethod(pod_of)
    container = staticmethod(container)
    condition = staticmethod(condition)

    def __init__(self, client: RestClient, server: CompleteApiServer, runtime: FakeRuntime, directory: Path) -> None:
        self.client = client
        self.runtime = runtime
        self.clock = runtime.clock
        self.directory = directory
        self._server = server
        self._threads = Threads()
        asyncio.get_running_loop().set_default_executor(self._threads)
        self._stack: AsyncExitStack | None = None
        self.agent: NodeAgent | None = None
        self._transport: SwitchableTransport | None = None

    def take_api_away(self) -> None:
        """From now on the node reaches no API server."""
        assert self._transport is not None
        self._transport.is_away = True

    def bring_api_back(self) -> None:
        assert self._transport is not None
        self._transport.is_away = False

    async def start(self, kubelet: KubeletConfiguration | None = None, **settings: Any) -> None:
        """Start an agent, as after its own or the machine's restart."""
        assert isinstance(self.clock, VirtualClock)
        stack = AsyncExitStack()
        inner = self._server.transport(f"system:node:{NODE}", ("system:nodes",))
        transport = self._transport = SwitchableTransport(inner)
        config = NodeConfig(
            name=NODE,
            data_dir=self.directory,
            cri_socket=self.runtime.socket,
            network=NodeNetworkConfig(is_enabled=False),
            log_root=self.directory / "logs",
            kubelet=kubelet or KubeletConfiguration(),
            **settings,
        )
        host = await stack.enter_async_context(StandaloneHost("node", self.clock))
        self.agent = NodeAgent(RestClient(transport, clock=self.clock), config)
        self._stack = stack
        starting = asyncio.ensure_future(self.agent.start(host))
        await self.until(starting.done)
        await starting

    async def kill(self) -> None:
        """End the agent without a word, as ``kill -9`` does."""
        if self._stack is not None:
            stack, self._stack = self._stack, None
            await stack.aclose()

    async def until(self, condition: Callable[[], Any], seconds: float = 600.0) -> Any:
        """Let the node's time pass until ``condition`` answers something true; ``seconds`` are the node's."""
        assert isinstance(self.clock, VirtualClock)
        deadline = self.clock.monotonic() + seconds
        async with asyncio.timeout(REAL_SECONDS):
            while True:
                answer = condition()
                answer = await answer if asyncio.iscoroutine(answer) else answer
                if answer:
                    return answer
                assert self.clock.monotonic() < deadline, f"not so after {seconds:g} s: {condition}"
                await self.pass_time(0.25)

    async def pass_time(self, seconds: float) -> None:
        """Let the node's time pass in small steps, with real time for sockets in between. Slow disks cost it none."""
        assert isinstance(self.clock, VirtualClock)
        left = seconds
        while left > 0:
            await self.clock.advance(min(left, 0.25))
            await SystemClock().sleep(0.001)
            while self._threads.busy:
                await SystemClock().sleep(0.001)
            left -= 0.25

    # ------------------------------------------------------------------------------------------------------ the cluster
    async def create(self, pod: dict[str, Any]) -> dict[str, Any]:
        return await self.client.create(r.PODS, pod)

    async def pod(self, name: str) -> dict[str, Any]:
        return await self.client.get(r.PODS, name, "default")

    async def status(self, name: str) -> dict[str, Any]:
        return dict((await self.pod(name)).get("status") or {})

    async def exists(self, name: str) -> bool:
        try:
            await self.pod(name)
        except StatusError as error:
            if is_not_found(error):
                return False
            raise
        return True

    async def phase(self, name: str) -> str:
        return str((await self.status(name)).get("phase"))

    async def until_phase(self, name: str, phase: str, seconds: float = 600.0) -> dict[str, Any]:
        async def is_so() -> bool:
            return await self.phase(name) == phase

        await self.until(is_so, seconds)
        return await self.status(name)

    async def until_waiting(self, name: str, reason: str) -> dict[str, Any]:
        """Wait until a container of the pod waits for this reason; returns that state."""

        async def found() -> dict[str, Any] | None:
            for one in (await self.status(name)).get("containerStatuses") or ():
                waiting = one["state"].get("waiting") or {}
                if waiting.get("reason") == reason:
                    return dict(waiting)
            return None

        return dict(await self.until(found))

    async def until_ready(self, name: str, seconds: float = 600.0) -> dict[str, Any]:
        async def is_so() -> bool:
            return condition(await self.status(name), "Ready") == "True"

        await self.until(is_so, seconds)
        return await self.status(name)

    async def until_gone(self, name: str) -> None:
        async def is_so() -> bool:
            return not await self.exists(name)

        await self.until(is_so)

    async def delete(self, name: str, grace: int | None = None) -> None:
        await self.client.delete(r.PODS, name, "default", options=DeleteOptions(grace_seconds=grace))

    async def events(self, name: str) -> list[tuple[str, str]]:
        """(reason, message) of the pod's events, oldest first."""
        items = (await self.client.list(r.CORE_EVENTS, "default"))["items"]
        mine = [one for one in items if one["involvedObject"].get("name") == name]
        mine.sort(key=lambda one: int(one["metadata"]["resourceVersion"]))
        return [(one["reason"], one["message"]) for one in mine]

    async def until_told(self, name: str, reason: str, message: str) -> None:
        """Wait for an event of the pod: they are written in the background."""

        async def is_so() -> bool:
            return (reason, message) in await self.events(name)

        await self.until(is_so)

    def running(self, name: str) -> FakeContainer | None:
        """The run of a container that is up now."""
        return next((one for one in self.runtime.named(name) if one.state == "CONTAINER_RUNNING"), None)


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    system = SystemClock()
    async with StandaloneHost("cluster", system) as host:
        engine = local_engine(tmp_path / "store", system, files=FileOptions(Durability.RELAXED))
        await engine.start(host)
        server = CompleteApiServer(ServerConfig(), engine)
        await server.start(host)
        transport = server.transport("admin", ("system:masters",))
        client = RestClient(transport, clock=system)
        await client.create(r.SERVICEACCOUNTS, {"metadata": {"name": "default", "namespace": "default"}})
        runtime = FakeRuntime(tmp_path / "cri.sock", VirtualClock())
        await runtime.start(host)
        world = World(client, server, runtime, tmp_path / "node")
        (tmp_path / "node").mkdir()
        try:
            yield world
        finally:
            await world.kill()
            runtime.hang.clear()
            await runtime.stop()
            await transport.close()
            await server.stop()
            await engine.stop()
