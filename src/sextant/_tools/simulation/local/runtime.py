"""The runtime of a simulated node on which some containers are local processes."""

import asyncio
import base64
import logging
import signal
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.node.cri import POD_UID
from sextant._systems.kubernetes.node.lifecycle.handlers import InconclusiveError
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.pod.spec import find_container
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError
from sextant._tools.simulation.fake_cri import CallError, FakeContainer, FakeRuntime
from sextant._tools.simulation.ip_families import in_families
from sextant._tools.simulation.local.launch import Launch
from sextant._tools.simulation.local.namespaces import START_ERROR
from sextant._tools.simulation.local.network import PodNetwork
from sextant._tools.simulation.local.pods import LocalPods
from sextant._tools.simulation.local.policy import Warn
from sextant._tools.simulation.local.probes import HandlerRunner
from sextant._tools.simulation.local.process import LocalProcess, ProgramState
from sextant._tools.simulation.runtime import SimulatedRuntime

type PodLookup = Callable[[str], tuple[JSONObject, PodServices] | None]
"""Returns the pod with a UID and its node's services, or None while the node is lost."""

_KILLED = 128 + signal.SIGKILL
_REFRESH_SECONDS = 10.0
"""For tokens and the downward API. A change of a Secret or ConfigMap arrives at once."""

logger = logging.getLogger("sextant.simulation")


@dataclass(frozen=True, slots=True)
class _Running:
    process: LocalProcess
    task: asyncio.Task[None]


class LocalRuntime(SimulatedRuntime):
    def __init__(self, local: LocalPods, lookup: PodLookup, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._local, self._lookup = local, lookup
        self._processes: dict[str, _Running] = {}
        self._pod_networks: dict[str, PodNetwork] = {}
        self._api_routes: set[tuple[str, ProgramState]] = set()
        self._sandbox_stacks: dict[str, AsyncExitStack] = {}
        self._connecting = asyncio.Lock()
        self._tasks = TaskSet(lambda error: logger.error("a local container failed", exc_info=error))

    async def stop(self) -> None:
        await self._tasks.cancel()
        for stack in self._sandbox_stacks.values():
            await stack.aclose()
        await super().stop()

    async def _start(self, body: JSONObject) -> JSONObject:
        run = self._find(body)
        found = self._lookup(run.config["labels"][POD_UID])
        assert found is not None, "the pod's worker is calling"
        pod, services = found
        container = find_container(pod, run.name)
        if (state := self._local.state_of(container)) is None:
            return await super()._start(body)
        warn = warner(self._local, container)
        launch = Launch(state.program, pod, container, services.volumes.pod_dir(meta.uid(pod)) / run.id, warn)
        ports = partial(self._local.loopback_port, self.sandboxes[run.sandbox].address)
        try:
            network = await self._connect(run.sandbox, state)
            plan = launch.prepare(run.config, network, state.access.port, self._local.ca_file)
            handlers = HandlerRunner(container, state.program, network, ports)
            process = LocalProcess(state, plan, handlers, partial(self.write_log, run))
            await process.start()
        except (OSError, ValueError, VolumeSourceError) as error:
            warn(f"it was not started: {error}")
            _note_obstacle(state, f"it was not started: {error}")
            self.exit(run, START_ERROR, "StartError")
            raise CallError("FAILED_PRECONDITION", str(error)) from error
        if refusal := handlers.why_never_ready():
            _note_obstacle(state, refusal)
        task = self._tasks.create(self._supervise(run, pod, process), name=f"local {run.name}")
        self._processes[run.id] = _Running(process, task)
        return await FakeRuntime._start(self, body)  # noqa: SLF001 - past the simulated outcome

    async def _connect(self, sandbox: str, state: ProgramState) -> PodNetwork:
        """Return a sandbox's network, with the program's route to the API server. Both last until the sandbox stops."""
        async with self._connecting:
            stack = self._sandbox_stacks.setdefault(sandbox, AsyncExitStack())
            if sandbox not in self._pod_networks:
                address = self.sandboxes[sandbox].address
                published = in_families(address, self.ip_families)
                self._pod_networks[sandbox] = await stack.enter_async_context(self._local.network(address, published))
                stack.callback(self._pod_networks.pop, sandbox)
            network, key = self._pod_networks[sandbox], (sandbox, state)
            if network.holder is not None and key not in self._api_routes:
                await stack.enter_async_context(self._local.api_route(state, network))
                self._api_routes.add(key)
                stack.callback(self._api_routes.remove, key)
            return network

    async def _supervise(self, run: FakeContainer, pod: JSONObject, process: LocalProcess) -> None:
        outdated, code = asyncio.Event(), _KILLED
        self._local.outdated_volumes[outdated] = meta.namespace(pod)
        refreshing = self._tasks.create(self._refresh_volumes(meta.uid(pod), outdated), name=f"volumes of {run.name}")
        try:
            code = await process.wait()
        finally:
            refreshing.cancel()
            del self._local.outdated_volumes[outdated], self._processes[run.id]
            self.exit(run, code)

    async def _refresh_volumes(self, uid: str, outdated: asyncio.Event) -> None:
        async for attempt in every(
            _REFRESH_SECONDS, "refresh of simulated volumes", SystemClock(), logger, first_after=0, wake=outdated
        ):
            outdated.clear()
            with attempt:
                if found := self._lookup(uid):
                    pod, services = found
                    try:
                        await services.make_volumes(pod)
                    except (VolumeSourceError, StatusError) as error:  # as under a kubelet, the files stay as they are
                        logger.info("pod %s: volumes were not refreshed: %s", meta.name(pod), error)

    async def _stop(self, body: JSONObject) -> JSONObject:
        if (running := self._processes.get(body["containerId"])) is None:
            return await super()._stop(body)
        running.process.is_stopping = True
        if body.get("timeout"):
            running.process.child.send_signal(signal.SIGTERM)
            await asyncio.wait([running.task], timeout=float(body["timeout"]))
        running.task.cancel()
        await asyncio.wait([running.task])
        return {}

    async def _stop_sandbox(self, body: JSONObject) -> JSONObject:
        sandbox = body["podSandboxId"]
        for run in list(self.containers.values()):
            if run.sandbox == sandbox and run.id in self._processes:
                await self._stop({"containerId": run.id})
        if stack := self._sandbox_stacks.pop(sandbox, None):
            await stack.aclose()
        return await super()._stop_sandbox(body)

    async def _exec_sync(self, body: JSONObject) -> JSONObject:
        if self._find(body).state != "CONTAINER_RUNNING":
            raise CallError("FAILED_PRECONDITION", "the container is not running")
        if (running := self._processes.get(body["containerId"])) is None:
            return await super()._exec_sync(body)
        try:
            failure = await running.process.run_handler(body["cmd"][0])
        except InconclusiveError as error:
            raise CallError("FAILED_PRECONDITION", str(error)) from error
        has_failed = bool(failure) and not running.process.is_restarting
        return {"stdout": base64.b64encode(failure.encode()).decode(), "exitCode": int(has_failed)}


def _note_obstacle(state: ProgramState, obstacle: str) -> None:
    """Log a program's first obstacle at once, since the test may wait minutes for its pod."""
    if not state.obstacle:
        state.obstacle = obstacle
        logger.error("--local %s: %s", state.program.image, obstacle)


def warner(local: LocalPods, container: JSONMapping) -> Warn:
    return lambda text: local.deviations.add(f"container {container['name']} ({container['image']}): {text}")
