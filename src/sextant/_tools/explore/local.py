"""A controller under test that runs in a pod, as the first ``--local`` program.

After a crash its process is started again in the same container. So a run waits for no back-off of the kubelet, and
the pod ends as it does in a clean run.
"""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Reply, Request
from sextant._systems.kubernetes.node.lifecycle.handlers import InconclusiveError
from sextant._tools.explore.activity import is_runnable
from sextant._tools.explore.calls import Call
from sextant._tools.explore.controller import _MAX_EXITS, _START_SECONDS, Controller
from sextant._tools.explore.faults import ExploreError, Fault
from sextant._tools.explore.mirror import Mirror
from sextant._tools.explore.records import Record
from sextant._tools.simulation.cluster import Cluster
from sextant._tools.simulation.local.process import LocalProcess

_POLL_SECONDS = 0.1


class PodController(Controller):
    def __init__(self, cluster: Cluster, mirror: Mirror, record: Record, fault: Fault | None) -> None:
        super().__init__(cluster, mirror, record, fault)
        assert cluster.local is not None
        self._local, self._state = cluster.local, cluster.local.states[0]
        self._state.access.upstream = self._handle
        self._state.on_exit = self._on_exit
        self._has_exited = asyncio.Event()
        self._killed: set[LocalProcess] = set()
        self._exit_codes: list[int] = []
        self._earlier_requests = 0

    async def supervise(self, argv: Sequence[str], environment: Mapping[str, str], output: Path) -> None:
        """Keep ``is_up`` current. The pod supplies the arguments and the environment."""
        del argv, environment, output
        try:
            while len(self._exit_codes) < _MAX_EXITS:
                await first_of(self._has_exited.wait(), self._await_start())
                await self._has_exited.wait()
                self._has_exited.clear()
                self.is_up.clear()
                if self._exit_codes and not self._record.has_fired:
                    raise ExploreError(f"the controller exited with code {self._exit_codes[-1]}")
            self._record.unsettled = f"it exited {_MAX_EXITS} times, last with code {self._exit_codes[-1]}"
        finally:
            self._state.on_exit = None
            self._record.controller_output = "\n".join(self._state.output)

    async def kill(self) -> None:
        self.is_up.clear()
        children = {process: process.child for process in self._state.processes}
        for process, child in children.items():
            self._killed.add(process)
            process.is_restarting = self._initial_watches is not None
            child.kill()
        for child in children.values():
            await child.wait()

    async def _handle(self, request: Request) -> Reply:
        return await self.proxy.handle(await Call.read(request))

    async def _on_exit(self, process: LocalProcess, code: int) -> bool:
        if process not in self._killed:
            if self._initial_watches is None:  # during its installation, the kubelet restarts it
                await self._release_leases()
                return False
            self._exit_codes.append(code)
        self._killed.discard(process)
        process.is_restarting = self._initial_watches is not None
        self._earlier_requests = self.proxy.requests
        self._has_exited.set()
        self.proxy.watches.clear()
        await self._release_leases()
        return True

    def _is_runnable(self) -> bool:
        children = (process.child for state in self._local.states for process in state.processes)
        return any(is_runnable(child.pid) for child in children)

    async def _await_start(self) -> None:
        while not self.is_installed.is_set():
            await self._pause()
        if not self._state.has_run:
            await self._cluster.settle()
            if not self._pods():
                raise ExploreError("no pod has the image of --local: install the controller with --setup or -f")
        deadline = self._clock.monotonic() + _START_SECONDS
        while problem := await self._unreadiness():
            if self._clock.monotonic() > deadline:
                if not self._record.has_fired:
                    raise ExploreError(f"after {_START_SECONDS:g} s, {problem}")
                self._record.unsettled = f"after {_START_SECONDS:g} s, {problem}"
            await self._pause()
        await self.await_watches(1 if self._initial_watches is None else self._initial_watches)
        self.is_up.set()

    async def _pause(self) -> None:
        for state in self._local.states:
            if state.obstacle:
                raise ExploreError(f"{state.program.image}: {state.obstacle}")
        await self._clock.sleep(_POLL_SECONDS)

    async def _unreadiness(self) -> str:
        if self.proxy.requests == self._earlier_requests:
            return "the controller has read no object"
        for process in [process for process in self._state.processes if process.is_restarting]:
            if failure := await _probe(process):
                return f"the restarted controller is not ready: {failure}"
            process.is_restarting = False
        return next((f"pod {pod['metadata']['name']} is not ready" for pod in self._pods() if _is_starting(pod)), "")

    def _pods(self) -> list[JSONObject]:
        pods = (obj for obj in self._mirror.objects.values() if (obj["apiVersion"], obj["kind"]) == ("v1", "Pod"))
        return [pod for pod in pods if any(map(self._local.state_of, pod["spec"]["containers"]))]


async def _probe(process: LocalProcess) -> str:
    try:
        return await process.run_handler("startupProbe") or await process.run_handler("readinessProbe")
    except InconclusiveError as error:
        return str(error)


def _is_starting(pod: JSONObject) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions") or ()}
    return conditions.get("Ready") != "True" and pod["status"].get("phase") not in {"Succeeded", "Failed"}
