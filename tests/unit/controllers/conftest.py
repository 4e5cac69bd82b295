"""A real API server in the test's process, the real controllers, and a kubelet that only pretends to run pods."""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery.meta import key_of, rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.controllers.daemonset.placement import target_node
from sextant._systems.kubernetes.controllers.factory import create
from sextant._systems.kubernetes.controllers.manager import ControllerManager


class PretendKubelet:
    """Binds pods to its node, says they run and are ready, and lets go of those that are to end.

    ``phase_of`` decides what becomes of a pod: Running, Succeeded or Failed, or Pending to leave it alone.
    """

    def __init__(self, client: RestClient, node: str = "node-1") -> None:
        self.client = client
        self.node = node
        self.phase_of: Callable[[dict[str, Any]], str] = lambda _pod: "Running"
        self._addresses = (f"10.244.{high}.{low}" for high in range(256) for low in range(2, 250))
        self.informer = SharedInformer(client, r.PODS)
        self._queue: asyncio.Queue[str] = asyncio.Queue()
        self.informer.add_handler(
            EventHandler(
                lambda pod, _initial: self._queue.put_nowait(key_of(pod)),
                lambda _old, new: self._queue.put_nowait(key_of(new)),
            )
        )

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.informer.run())
            group.create_task(self._work())

    async def _work(self) -> None:
        while True:
            pod = self.informer.store.get(await self._queue.get())
            if pod is None:
                continue
            try:
                await self._sync(pod)
            except StatusError as exc:
                if exc.code not in {404, 409}:
                    raise

    async def _sync(self, pod: dict[str, Any]) -> None:
        metadata = pod["metadata"]
        name, namespace = metadata["name"], metadata["namespace"]
        phase = self.phase_of(pod)
        if metadata.get("deletionTimestamp"):
            await self.client.delete(r.PODS, name, namespace, options=DeleteOptions(grace_seconds=0))
        elif phase == "Pending":
            return
        elif not pod["spec"].get("nodeName"):
            binding = {"metadata": {"name": name}, "target": {"kind": "Node", "name": target_node(pod) or self.node}}
            await self.client.post_subresource(r.PODS, name, "binding", binding, namespace)
        elif (pod.get("status") or {}).get("phase") != phase:
            await self.client.update_status(r.PODS, {**pod, "status": self._status(pod, phase)})

    def _status(self, pod: dict[str, Any], phase: str) -> dict[str, Any]:
        now = rfc3339(self.client.clock.now())
        address = (pod.get("status") or {}).get("podIP") or next(self._addresses)
        ready = {"type": "Ready", "status": str(phase == "Running"), "lastTransitionTime": now}
        return {
            "phase": phase,
            "podIP": address,
            "podIPs": [{"ip": address}],
            "startTime": now,
            "conditions": [ready],
        }


class World:
    """A running control plane."""

    def __init__(self, client: RestClient, manager: ControllerManager, kubelet: PretendKubelet) -> None:
        self.client = client
        self.manager = manager
        self.kubelet = kubelet
        self._names = itertools.count()

    async def namespace(self) -> str:
        name = f"test-{next(self._names)}"
        await self.client.create(r.NAMESPACES, {"metadata": {"name": name}})
        return name

    async def get(self, resource: r.ResourceType, name: str, namespace: str = "") -> dict[str, Any] | None:
        try:
            return await self.client.get(resource, name, namespace)
        except StatusError as exc:
            if is_not_found(exc):
                return None
            raise

    async def items(self, resource: r.ResourceType, namespace: str = "") -> list[dict[str, Any]]:
        return (await self.client.list(resource, namespace)).get("items") or []

    async def until(self, condition: Callable[[], Awaitable[Any]], seconds: float = 40.0) -> Any:
        """Return the first truthy answer of ``condition``."""
        deadline = self.client.clock.monotonic() + seconds
        while not (answer := await condition()):
            if self.client.clock.monotonic() > deadline:
                raise AssertionError(f"not so after {seconds:g} s: {condition.__qualname__}")
            await self.client.clock.sleep(0.02)
        return answer


CONFIG = ControllersConfig(root_ca="-----BEGIN CERTIFICATE-----\n", node_check_seconds=0.3)


@pytest.fixture
async def world(request, tmp_path):
    config = replace(CONFIG, **getattr(request, "param", {}))
    clock = SystemClock()
    async with StandaloneHost("test", clock) as host:
        engine = local_engine(tmp_path, clock)
        await engine.start(host)
        server = CompleteApiServer(ServerConfig(), engine)
        await server.start(host)
        transport = server.transport("admin", ("system:masters",))
        client = RestClient(transport, clock=clock)
        manager = create(config, {"apiserver": server})
        kubelet = PretendKubelet(client)
        async with StandaloneHost("controllers", clock) as inner:
            await manager.start(inner)
            inner.spawn(kubelet.run(), name="kubelet")
            yield World(client, manager, kubelet)
            await manager.stop()
        await transport.close()
        await server.stop()
        await engine.stop()
