"""A fake CRI runtime with scripted exit codes and injected failures and delays.

It is for tests of node agents and for clusters whose pods need not run. As with a real runtime, its state survives a
restart of its client. It tracks states, attempts, labels, exit codes and addresses, but has no processes, files or
logs.
"""

import base64
import itertools
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from sextant._shared.cri.api import code_name
from sextant._shared.cri.server import cri_server, handle_json
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._shared.wire.http.messages import Reply, Request
from sextant._shared.wire.http.server import HttpServer


class CallError(Exception):
    """The error returned by a CRI call."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


@dataclass(slots=True)
class FakeContainer:
    id: str
    sandbox: str
    config: JSONObject
    created: int
    state: str = "CONTAINER_CREATED"
    started: int = 0
    finished: int = 0
    exit_code: int = 0
    reason: str = ""

    @property
    def name(self) -> str:
        return str(self.config["metadata"]["name"])


@dataclass(slots=True)
class FakeSandbox:
    id: str
    config: JSONObject
    created: int
    address: str
    state: str = "SANDBOX_READY"


@dataclass(slots=True)
class FakeRuntime:
    """A Component that serves a fake CRI on ``socket``.

    - ``outcomes``: the exit codes of successive runs, by container name. A run without one continues until stopped.
    - ``stop_seconds``: how long a container takes to stop, by name. Beyond the grace period it is killed.
    - ``commands``: maps a container name and a command to its output and exit code.
    - ``failures``: errors to return, one per call, by method.
    - ``hang``: methods, or ``method pod``, that block until the set is cleared.
    - ``calls``: records every called method, in order.
    - ``after``: awaited after a call has taken effect, before its response is sent.
    - ``users``: the user that each image specifies.
    """

    socket: Path
    clock: Clock = field(default_factory=SystemClock)
    stats: dict[str, JSONObject] = field(default_factory=dict, kw_only=True)
    """ContainerStats by container name, and LinuxPodSandboxStats by pod name."""
    outcomes: dict[str, list[int]] = field(default_factory=dict)
    failures: dict[str, list[CallError]] = field(default_factory=dict)
    hang: set[str] = field(default_factory=set)
    stop_seconds: dict[str, float] = field(default_factory=dict)
    commands: Callable[[str, list[str]], Awaitable[tuple[str, int]]] | None = None
    after: Callable[[str], Awaitable[None]] | None = None
    users: dict[str, str] = field(default_factory=dict)
    pull_seconds: float = 0.0
    images: set[str] = field(default_factory=set)
    pullable: Callable[[str], bool] = lambda _image: True
    calls: list[str] = field(default_factory=list)
    sandboxes: dict[str, FakeSandbox] = field(default_factory=dict)
    containers: dict[str, FakeContainer] = field(default_factory=dict)
    _ids: Any = field(default_factory=itertools.count)
    _listeners: list[Callable[[JSONObject], None]] = field(default_factory=list)
    _server: HttpServer | None = None

    async def start(self, host: Host) -> None:
        self._server = cri_server(self, self.socket)
        await self._server.start(host)

    async def stop(self) -> None:
        if self._server is not None:
            await self._server.stop()
            self._server = None

    # --------------------------------------------------------------------------------------------------- what tests do
    def named(self, name: str) -> list[FakeContainer]:
        """Return all instances of the container with this name, one per attempt, oldest first."""
        return [container for container in self.containers.values() if container.name == name]

    def exit(self, container: FakeContainer, code: int, reason: str = "") -> None:
        """End a container run as if its process had exited with ``code``.

        ``reason`` defaults to "Completed" for code 0, and to "Error" otherwise.
        """
        container.state, container.exit_code = "CONTAINER_EXITED", code
        container.finished = self._now()
        container.reason = reason or ("Completed" if code == 0 else "Error")
        self._tell(container)

    def kill_sandbox(self, sandbox: FakeSandbox) -> None:
        """End a sandbox and everything in it, as if the pause process had died."""
        sandbox.state = "SANDBOX_NOTREADY"
        for container in self.containers.values():
            if container.sandbox == sandbox.id and container.state != "CONTAINER_EXITED":
                self.exit(container, 137)

    # ---------------------------------------------------------------------------------------------------- the endpoint
    async def handle(self, request: Request) -> Reply:
        return await handle_json(self, request)

    def subscribe(self, write: Callable[[JSONObject], None]) -> Callable[[], None]:
        self._listeners.append(write)
        return lambda: self._listeners.remove(write)

    async def call(self, service: str, method: str, request: JSONObject) -> JSONObject:
        del service
        self.calls.append(method)
        pod = self._pod_of(request)
        while self.hang & {method, f"{method} {pod}"}:
            await self.clock.sleep(0.01)
        try:
            if self.failures.get(method):
                raise self.failures[method].pop(0)
            answer = await self._dispatch(method, request)
        except CallError as error:
            raise GrpcError(Status.__members__.get(code_name(error.code), Status.UNKNOWN), str(error)) from error
        if self.after is not None:
            await self.after(method)
        return answer

    def _pod_of(self, body: JSONObject) -> str:
        """Return the name of the pod that the CRI request ``body`` concerns, or "" if it concerns none."""
        if container := self.containers.get(body.get("containerId") or ""):
            body = {"podSandboxId": container.sandbox}
        if box := self.sandboxes.get(body.get("podSandboxId") or ""):
            return str(box.config["metadata"]["name"])
        if "labelSelector" in (body.get("filter") or {}):
            uid = body["filter"]["labelSelector"].get("io.kubernetes.pod.uid")
            found = [box for box in self.sandboxes.values() if _uid(box.config) == uid]
            return str(found[0].config["metadata"]["name"]) if found else ""
        return str(((body.get("config") or {}).get("metadata") or {}).get("name") or "")

    async def _dispatch(self, method: str, body: JSONObject) -> JSONObject:
        handlers: dict[str, Callable[[JSONObject], Awaitable[JSONObject]]] = {
            "Version": self._version,
            "UpdateContainerResources": self._update_resources,
            "Status": self._status,
            "RunPodSandbox": self._run_sandbox,
            "StopPodSandbox": self._stop_sandbox,
            "RemovePodSandbox": self._remove_sandbox,
            "PodSandboxStatus": self._sandbox_status,
            "ListPodSandbox": self._list_sandboxes,
            "CreateContainer": self._create,
            "StartContainer": self._start,
            "StopContainer": self._stop,
            "RemoveContainer": self._remove,
            "ContainerStatus": self._container_status,
            "ListContainers": self._list_containers,
            "ExecSync": self._exec_sync,
            "ImageStatus": self._image_status,
            "PullImage": self._pull,
            "ListImages": self._list_images,
            "RemoveImage": self._remove_image,
            "ImageFsInfo": self._image_file_system,
            "ReopenContainerLog": self._reopen_log,
            "ContainerStats": self._container_stats,
            "ListPodSandboxStats": self._pod_stats,
        }
        if method not in handlers:
            raise CallError("UNIMPLEMENTED", f"unknown method {method}")
        return await handlers[method](body)

    def _now(self) -> int:
        return int(self.clock.now() * 1e9)

    def _tell(self, container: FakeContainer) -> None:
        metadata = {"uid": _uid(container.config)}
        event = {"containerId": container.id, "podSandboxStatus": {"metadata": metadata}}
        for write in list(self._listeners):
            write({**event, "containersStatuses": [_container_item(container)]})

    async def _update_resources(self, body: JSONObject) -> JSONObject:
        self.containers[body["containerId"]].config["linux"]["resources"] = body["linux"]
        return {}

    async def _version(self, _body: JSONObject) -> JSONObject:
        return {"version": "0.1.0", "runtimeName": "fake", "runtimeVersion": "1", "runtimeApiVersion": "v1"}

    async def _status(self, _body: JSONObject) -> JSONObject:
        conditions = [{"type": "RuntimeReady", "status": True}, {"type": "NetworkReady", "status": True}]
        return {"status": {"conditions": conditions}}

    async def _run_sandbox(self, body: JSONObject) -> JSONObject:
        number = next(self._ids)
        box = FakeSandbox(f"box{number}", body["config"], self._now(), f"10.99.{number // 250}.{number % 250 + 2}")
        self.sandboxes[box.id] = box
        return {"podSandboxId": box.id}

    async def _stop_sandbox(self, body: JSONObject) -> JSONObject:
        if box := self.sandboxes.get(body["podSandboxId"]):
            self.kill_sandbox(box)
        return {}

    async def _remove_sandbox(self, body: JSONObject) -> JSONObject:
        box_id = body["podSandboxId"]
        self.sandboxes.pop(box_id, None)
        self.containers = {key: one for key, one in self.containers.items() if one.sandbox != box_id}
        return {}

    async def _sandbox_status(self, body: JSONObject) -> JSONObject:
        box = self.sandboxes.get(body["podSandboxId"])
        if box is None:
            raise CallError("NOT_FOUND", f"sandbox {body['podSandboxId']} not found")
        return {"status": {**_sandbox_item(box), "network": {"ip": box.address}}}

    async def _list_sandboxes(self, body: JSONObject) -> JSONObject:
        return {"items": [_sandbox_item(box) for box in self.sandboxes.values() if _selected(body, box.config)]}

    async def _create(self, body: JSONObject) -> JSONObject:
        box = self.sandboxes.get(body["podSandboxId"])
        if box is None:
            raise CallError("NOT_FOUND", f"sandbox {body['podSandboxId']} not found")
        if box.state != "SANDBOX_READY":
            raise CallError("FAILED_PRECONDITION", f"sandbox container {box.id} is not running")
        container = FakeContainer(f"c{next(self._ids)}", body["podSandboxId"], body["config"], self._now())
        self.containers[container.id] = container
        return {"containerId": container.id}

    async def _start(self, body: JSONObject) -> JSONObject:
        container = self._find(body)
        container.state, container.started = "CONTAINER_RUNNING", self._now()
        self._tell(container)
        if codes := self.outcomes.get(container.name):
            self.exit(container, codes.pop(0))
        return {}

    async def _stop(self, body: JSONObject) -> JSONObject:
        container = self.containers.get(body["containerId"])
        if container is None or container.state != "CONTAINER_RUNNING":
            return {}
        needed, grace = self.stop_seconds.get(container.name, 0.0), float(body.get("timeout") or 0)
        if needed:
            await self.clock.sleep(min(needed, grace))
        if container.state == "CONTAINER_RUNNING":
            self.exit(container, 137 if needed > grace else 143)
        return {}

    async def _remove(self, body: JSONObject) -> JSONObject:
        self.containers.pop(body["containerId"], None)
        return {}

    async def _container_status(self, body: JSONObject) -> JSONObject:
        return {"status": _container_item(self._find(body))}

    async def _list_containers(self, body: JSONObject) -> JSONObject:
        chosen = (container for container in self.containers.values() if _selected(body, container.config))
        return {"containers": [_container_item(container) for container in chosen]}

    async def _container_stats(self, body: JSONObject) -> JSONObject:
        return {"stats": self.stats.get(self._find(body).name, {})}

    async def _pod_stats(self, _body: JSONObject) -> JSONObject:
        return {
            "stats": [
                {"attributes": {"labels": box.config["labels"]}, "linux": self.stats.get(name, {})}
                for box in self.sandboxes.values()
                for name in [box.config["metadata"]["name"]]
            ]
        }

    async def _exec_sync(self, body: JSONObject) -> JSONObject:
        container = self._find(body)
        if self.commands is None:
            return {"stdout": "", "stderr": "", "exitCode": 0}
        output, code = await self.commands(container.name, list(body.get("cmd") or ()))
        return {"stdout": base64.b64encode(output.encode()).decode(), "stderr": "", "exitCode": code}

    async def _reopen_log(self, body: JSONObject) -> JSONObject:
        self._find(body)
        return {}

    async def _image_status(self, body: JSONObject) -> JSONObject:
        name = body["image"]["image"].removeprefix("sha256:")
        if name not in self.images:
            return {}
        user = self.users.get(name, "")
        known = {"uid": {"value": int(user)}} if user.isdigit() else {"username": user}
        return {"image": {"id": f"sha256:{name}", "size": 1000, "repoTags": [name], **known}}

    async def _pull(self, body: JSONObject) -> JSONObject:
        name = body["image"]["image"]
        await self.clock.sleep(self.pull_seconds)
        if not self.pullable(name):
            raise CallError("NOT_FOUND", f'failed to resolve reference "{name}"')
        self.images.add(name)
        return {"imageRef": f"sha256:{name}"}

    async def _list_images(self, _body: JSONObject) -> JSONObject:
        return {"images": [{"id": f"sha256:{name}", "repoTags": [name]} for name in sorted(self.images)]}

    async def _remove_image(self, body: JSONObject) -> JSONObject:
        self.images.discard(body["image"]["image"].removeprefix("sha256:"))
        return {}

    async def _image_file_system(self, _body: JSONObject) -> JSONObject:
        return {"imageFilesystems": [{"fsId": {"mountpoint": "/"}, "usedBytes": {"value": 1000 * len(self.images)}}]}

    def _find(self, body: JSONObject) -> FakeContainer:
        container = self.containers.get(body["containerId"])
        if container is None:
            raise CallError("NOT_FOUND", f"container {body['containerId']} not found")
        return container


def _sandbox_item(box: FakeSandbox) -> JSONObject:
    return {
        "id": box.id,
        "metadata": box.config["metadata"],
        "state": box.state,
        "createdAt": box.created,
        "labels": box.config.get("labels") or {},
    }


def _container_item(one: FakeContainer) -> JSONObject:
    return {
        "id": one.id,
        "podSandboxId": one.sandbox,
        "metadata": one.config["metadata"],
        "image": one.config["image"],
        "imageRef": one.config["image"]["image"],
        "state": one.state,
        "createdAt": one.created,
        "startedAt": one.started,
        "finishedAt": one.finished,
        "exitCode": one.exit_code,
        "reason": one.reason,
        "labels": one.config.get("labels") or {},
        "annotations": one.config.get("annotations") or {},
    }


def _selected(body: JSONObject, config: JSONObject) -> bool:
    wanted = (body.get("filter") or {}).get("labelSelector") or {}
    labels = config.get("labels") or {}
    return bool(wanted.items() <= labels.items())


def _uid(config: JSONObject) -> str:
    return str((config.get("labels") or {}).get("io.kubernetes.pod.uid", ""))
