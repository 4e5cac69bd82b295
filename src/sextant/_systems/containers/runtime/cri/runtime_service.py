"""CRI's RuntimeService."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
import base64
import os
from collections.abc import Callable
from typing import Any

import orjson

from sextant import __version__
from sextant._shared.cri.api import SHUTTING_DOWN
from sextant._shared.wire.http.messages import Reply, Request
from sextant._systems.containers.runtime.cri import messages, metrics
from sextant._systems.containers.runtime.cri.shutdown import ShutdownGate
from sextant._systems.containers.runtime.cri.stats import StatsService
from sextant._systems.containers.runtime.errors import (
    CRIError,
    FailedPreconditionError,
    InvalidArgumentError,
    UnavailableError,
)
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.net.network import PodNetwork
from sextant._systems.containers.runtime.pods.containers import ContainerService, stop_signal_number
from sextant._systems.containers.runtime.pods.execs import ExecService
from sextant._systems.containers.runtime.pods.sandboxes import SandboxService
from sextant._systems.containers.runtime.pods.state import READY, RUNNING, Container, Sandbox, State
from sextant._systems.containers.runtime.probe import HostFeatures
from sextant._systems.containers.runtime.streaming.server import StreamingServer

RUNTIME_NAME = "sextant"
type Message = dict[str, Any]


class RuntimeService:
    """The CRI RuntimeService, with one method per RPC, named as in cri-api. Messages are dicts in proto3 JSON form."""

    def __init__(
        self,
        *,
        state: State,
        sandboxes: SandboxService,
        containers: ContainerService,
        execs: ExecService,
        images: ImageStore,
        stats: StatsService,
        streaming: StreamingServer,
        network: PodNetwork,
        findings: HostFeatures,
        plugins: Callable[[], list[Message]] = list,
    ) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._containers = containers
        self._execs = execs
        self._images = images
        self._stats = stats
        self._streaming = streaming
        self._network = network
        self._findings = findings
        self._plugins = plugins
        self._shutdown = ShutdownGate()

    async def Version(self, _: Message) -> Message:
        return {
            "version": "0.1.0",
            "runtimeName": RUNTIME_NAME,
            "runtimeVersion": __version__,
            "runtimeApiVersion": "v1",
        }

    async def Status(self, request: Message) -> Message:
        problem = self._findings.problem
        network = self._network.problem
        conditions = [
            _condition("RuntimeReady", problem, "ContainerRuntimeUnavailable"),
            _condition("NetworkReady", network, "NetworkPluginNotReady"),
        ]
        able = {
            "recursiveReadOnlyMounts": self._findings.has_recursive_read_only,
            "userNamespaces": self._findings.has_user_namespaces,
        }
        handlers = {"": self._containers.default_handler, **self._containers.handlers}
        document: Message = {
            "status": {"conditions": conditions},
            "runtimeHandlers": [
                {"name": name, "features": able if one.is_native else {}} for name, one in handlers.items()
            ],
            "features": {"supplementalGroupsPolicy": True, "mountOptions": True},
        }
        if request.get("verbose"):
            found = {**self._findings.to_json(), "masqueradeProblem": self._network.masquerade_problem}
            document["info"] = {"sextant": orjson.dumps(found).decode()}
        return document

    async def RuntimeConfig(self, _: Message) -> Message:
        return {"linux": {"cgroupDriver": "CGROUPFS"}}

    async def UpdateRuntimeConfig(self, request: Message) -> Message:
        cidr = ((request.get("runtimeConfig") or {}).get("networkConfig") or {}).get("podCidr")
        if cidr:
            await self._network.set_pod_cidr(str(cidr))
        return {}

    # --- sandboxes ------------------------------------------------------------------------------------------------

    async def RunPodSandbox(self, request: Message) -> Message:
        if self._findings.problem:
            raise FailedPreconditionError(self._findings.problem)
        self._require_open()
        sandbox = await self._sandboxes.run(request.get("config") or {}, str(request.get("runtimeHandler") or ""))
        return {"podSandboxId": sandbox.id}

    async def StopPodSandbox(self, request: Message) -> Message:
        sandbox = self._state.find_sandbox(_required(request, "podSandboxId"))
        if sandbox:
            await self._sandboxes.stop(sandbox)
        return {}

    async def RemovePodSandbox(self, request: Message) -> Message:
        sandbox = self._state.find_sandbox(_required(request, "podSandboxId"))
        if sandbox:
            await self._sandboxes.remove(sandbox)
            self._stats.forget_missing()
        return {}

    async def PodSandboxStatus(self, request: Message) -> Message:
        sandbox = self._state.sandbox(_required(request, "podSandboxId"))
        document: Message = {"status": messages.sandbox_status(sandbox), "timestamp": self._stats.now()}
        document["containersStatuses"] = self._statuses(sandbox)
        if request.get("verbose"):
            info = {"pid": sandbox.monitor_pid, "namespaces": sandbox.namespaces, "config": sandbox.config}
            document["info"] = {"info": orjson.dumps(info).decode()}
        return document

    async def UpdatePodSandboxResources(self, request: Message) -> Message:
        """Acknowledge the update. The kubelet owns the pod's cgroup and has already changed it."""
        sandbox = self._state.sandbox(_required(request, "podSandboxId"))
        sandbox.config.setdefault("linux", {}).update(
            {key: request[key] for key in ("overhead", "resources") if key in request}
        )
        self._state.save(sandbox)
        return {}

    async def ListPodSandbox(self, request: Message) -> Message:
        given = request.get("filter") or {}
        items = map(messages.sandbox_item, messages.labelled(self._state.sandboxes.values(), given))
        return {"items": [item for item in items if messages.matches(item, given)]}

    # --- containers -----------------------------------------------------------------------------------------------

    async def CreateContainer(self, request: Message) -> Message:
        self._require_open()
        sandbox = self._state.sandbox(_required(request, "podSandboxId"))
        container = await self._containers.create(
            sandbox, request.get("config") or {}, request.get("sandboxConfig") or {}
        )
        return {"containerId": container.id}

    async def StartContainer(self, request: Message) -> Message:
        self._require_open()
        await self._containers.start(self._container(request))
        return {}

    async def StopContainer(self, request: Message) -> Message:
        container = self._state.find_container(_required(request, "containerId"))
        if container:
            if self.is_shutting_down and container.state == RUNNING:  # its exit code may not tell that it was stopped
                container.message = SHUTTING_DOWN
            await self._containers.stop(container, float(request.get("timeout") or 0))
        return {}

    async def SignalContainer(self, request: Message) -> Message:
        """Send ``signal`` to a container's first process. This is not part of the CRI."""
        self._running(request)
        await self._containers.send_signal(self._container(request), stop_signal_number(_required(request, "signal")))
        return {}

    async def RemoveContainer(self, request: Message) -> Message:
        container = self._state.find_container(_required(request, "containerId"))
        if container:
            await self._containers.remove(container)
            self._stats.forget_missing()
        return {}

    async def ListContainers(self, request: Message) -> Message:
        given = request.get("filter") or {}
        items = map(messages.container_item, messages.labelled(self._state.containers.values(), given))
        return {"containers": [item for item in items if messages.matches(item, given)]}

    async def ContainerStatus(self, request: Message) -> Message:
        container = self._container(request)
        document: Message = {"status": messages.container_status(container, self._images)}
        if request.get("verbose"):
            info = {"pid": container.pid, "sandboxID": container.sandbox_id, "cgroupsPath": container.cgroups_path}
            document["info"] = {"info": orjson.dumps({**info, "config": container.config}).decode()}
        return document

    async def UpdateContainerResources(self, request: Message) -> Message:
        await self._containers.update_resources(self._container(request), request.get("linux") or {})
        return {}

    async def ReopenContainerLog(self, request: Message) -> Message:
        await self._containers.reopen_log(self._container(request))
        return {}

    # --- streaming ------------------------------------------------------------------------------------------------

    async def open_stream(self, request: Request) -> Reply:
        return await self._streaming.handle(request)

    async def ExecSync(self, request: Message) -> Message:
        command = [str(word) for word in request.get("cmd") or []]
        seconds = float(request.get("timeout") or 0)
        out, err, code = await self._execs.run(self._container(request), command, seconds)
        return {
            "stdout": base64.b64encode(out).decode(),
            "stderr": base64.b64encode(err).decode(),
            "exitCode": code,
        }

    async def Exec(self, request: Message) -> Message:
        """In JSON, the request may also have the fields of ``ExecOverrides``, and ``detach``."""
        self._running(request)
        _check_streams(request)
        return {"url": self._streaming.url("exec", request)}

    async def Attach(self, request: Message) -> Message:
        if self._container(request).id not in self._containers.direct_streams:  # those outlast the process
            self._running(request)
        _check_streams(request)
        return {"url": self._streaming.url("attach", request)}

    async def PortForward(self, request: Message) -> Message:
        sandbox = self._state.sandbox(_required(request, "podSandboxId"))
        if sandbox.state != "SANDBOX_READY":
            raise FailedPreconditionError(f"sandbox container {sandbox.id!r} is not running")
        return {"url": self._streaming.url("portforward", request)}

    # --- stats and events -----------------------------------------------------------------------------------------

    async def ContainerStats(self, request: Message) -> Message:
        return {"stats": await asyncio.to_thread(self._stats.container, self._container(request))}

    async def ListContainerStats(self, request: Message) -> Message:
        given = request.get("filter") or {}
        chosen = [c for c in self._state.containers.values() if messages.matches(messages.container_item(c), given)]
        running = [container for container in chosen if container.state == RUNNING]
        return {"stats": await asyncio.to_thread(lambda: [self._stats.container(item) for item in running])}

    async def PodSandboxStats(self, request: Message) -> Message:
        sandbox = self._state.sandbox(_required(request, "podSandboxId"))
        return {"stats": await asyncio.to_thread(self._stats.sandbox, sandbox)}

    async def ListPodSandboxStats(self, request: Message) -> Message:
        given = request.get("filter") or {}
        chosen = [s for s in self._state.sandboxes.values() if messages.matches(messages.sandbox_item(s), given)]
        return {"stats": await asyncio.to_thread(lambda: [self._stats.sandbox(item) for item in chosen])}

    async def ListMetricDescriptors(self, _: Message) -> Message:
        return {"descriptors": metrics.descriptors()}

    async def ListPodSandboxMetrics(self, _: Message) -> Message:
        ready = [sandbox for sandbox in self._state.sandboxes.values() if sandbox.state == READY]
        return {"podMetrics": await asyncio.to_thread(lambda: [self._stats.metrics(sandbox) for sandbox in ready])}

    def GetContainerEvents(self, write: Callable[[Message], None]) -> Callable[[], None]:
        """Stream all future container events to ``write``; return a function that unsubscribes."""

        def listener(event: Message, item: Sandbox | Container) -> None:
            write({**event, **self._event_details(item)})

        return self._state.events.subscribe(listener)

    def _event_details(self, item: Sandbox | Container) -> Message:
        sandbox = self._state.find_sandbox(item.sandbox_id) if isinstance(item, Container) else item
        if sandbox is None:
            return {}
        return {"podSandboxStatus": messages.sandbox_status(sandbox), "containersStatuses": self._statuses(sandbox)}

    def _statuses(self, sandbox: Sandbox) -> list[Message]:
        return [
            messages.container_status(container, self._images) for container in self._state.containers_of(sandbox.id)
        ]

    # --- beyond CRI -----------------------------------------------------------------------------------------------

    async def ListPlugins(self, _: Message) -> Message:
        return {"plugins": self._plugins()}

    async def StopAll(self, _: Message) -> Message:
        """Stop and remove every sandbox and tear down the pod network. Called by ``sextant down``."""
        for sandbox in list(self._state.sandboxes.values()):
            await self._sandboxes.remove(sandbox)
        for release in self._containers.on_release:
            await release()
        await self._containers.unmount_all()
        await self._network.remove()
        return {}

    async def BeginShutdown(self, request: Message) -> Message:
        """Refuse to start anything while the process ``pid`` lives, which by default is this one."""
        self._shutdown.close(int(request.get("pid") or os.getpid()))
        return {}

    async def ReleaseAll(self, _: Message) -> Message:
        """Stop every sandbox and tear down mounts and the pod network, but keep the container records.

        A sandbox that cannot be stopped does not spare the others.
        """
        failures: list[CRIError] = []
        for sandbox in list(self._state.sandboxes.values()):
            try:
                await self._sandboxes.stop(sandbox)
            except CRIError as error:
                failures.append(error)
        for release in self._containers.on_release:
            await release()
        if failures:
            raise failures[0]
        await self._containers.unmount_all()
        await self._network.remove()
        return {}

    @property
    def is_shutting_down(self) -> bool:
        return self._shutdown.is_closed

    def _require_open(self) -> None:
        if self._shutdown.is_closed:
            raise UnavailableError(SHUTTING_DOWN)

    def _container(self, request: Message) -> Container:
        return self._state.container(_required(request, "containerId"))

    def _running(self, request: Message) -> Container:
        container = self._container(request)
        if container.state != RUNNING:
            raise FailedPreconditionError(f"container {container.id!r} is in {container.state} state")
        return container


def _required(request: Message, name: str) -> str:
    value = str(request.get(name) or "")
    if not value:
        raise InvalidArgumentError(f"{name} is required")
    return value


def _check_streams(request: Message) -> None:
    if request.get("tty") and request.get("stderr"):
        raise InvalidArgumentError("tty and stderr cannot both be true")
    if not any(request.get(name) for name in ("stdin", "stdout", "stderr")):
        raise InvalidArgumentError("one of stdin, stdout, or stderr must be set")


def _condition(kind: str, problem: str, reason: str) -> Message:
    if problem:
        return {"type": kind, "status": False, "reason": reason, "message": problem}
    return {"type": kind, "status": True, "reason": "", "message": ""}
