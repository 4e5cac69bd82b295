"""The node's CRI client, which converts the runtime's responses to ``runtime_status`` values.

Messages are those of CRI v1 in proto3's JSON form. Upstream counterpart: k8s.io/cri-client.
"""

import base64
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.cri.api import IMAGES, MESSAGE_BYTES, RUNTIME, SCHEMA
from sextant._shared.cri.json_calls import PULL_SECONDS, CRIError, call_json
from sextant._shared.cri.pulls import pull_image
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, Status
from sextant._shared.wire.grpc.stubs import Stub
from sextant._shared.wire.http.messages import ClientStream, Transport
from sextant._systems.kubernetes.node.runtime_metrics import RuntimeOperationMetrics
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State

__all__ = ["IMAGES", "PULL_SECONDS", "RUNTIME", "CRIClient", "CRIError", "channel_to"]


POD_NAME = "io.kubernetes.pod.name"
POD_NAMESPACE = "io.kubernetes.pod.namespace"
POD_UID = "io.kubernetes.pod.uid"
CONTAINER_NAME = "io.kubernetes.container.name"
CONTAINER_HASH = "io.kubernetes.container.hash"
RESTART_COUNT = "io.kubernetes.container.restartCount"
RESTART_STREAK = "sextant.dev/restart-streak"
RESTART_ROUND = "sextant.dev/restart-round"
# What ends a container when nobody can be asked for its pod's spec.
GRACE_SECONDS = "io.kubernetes.pod.terminationGracePeriod"
PRE_STOP = "io.kubernetes.container.preStopHandler"
PORTS = "io.kubernetes.container.ports"
SIDECAR = "sextant.dev/sidecar"

CALL_SECONDS = 120.0

_STATES = {
    "CONTAINER_CREATED": State.CREATED,
    "CONTAINER_RUNNING": State.RUNNING,
    "CONTAINER_EXITED": State.EXITED,
}


def channel_to(socket: Path) -> GrpcChannel:
    """Return a gRPC channel to a CRI runtime's socket."""
    return GrpcChannel(f"unix://{socket}", message_bytes=4 * MESSAGE_BYTES)


class CRIClient:
    """A CRI client for one runtime endpoint. Every call has a deadline, and a pull a limit on stalls.

    A gRPC channel works with any runtime. An HTTP transport works only with Sextant's, and adds its non-CRI methods.
    """

    def __init__(self, transport: GrpcChannel | Transport, counts: RuntimeOperationMetrics | None = None) -> None:
        self._transport = transport
        self._counts = counts

    async def call(
        self, service: str, method: str, body: JSONObject, *, seconds: float | None = CALL_SECONDS
    ) -> JSONObject:
        """Make a unary CRI call with a deadline of ``seconds``, and return the response.

        Raises:
            CRIError: with the runtime's code, UNAVAILABLE or DEADLINE_EXCEEDED.

        """
        with self._counts.counted(method) if self._counts is not None else nullcontext():
            return await self._call(service, method, body, seconds)

    async def _call(self, service: str, method: str, body: JSONObject, seconds: float | None) -> JSONObject:
        if isinstance(self._transport, GrpcChannel):
            try:
                return await Stub(self._transport, SCHEMA, service).call(method, body, seconds)
            except GrpcError as error:
                raise CRIError(Status(error.code).name, error.message) from error
        return await call_json(self._transport, service, method, body, seconds)

    async def status(self) -> JSONObject:
        return await self.call(RUNTIME, "Status", {"verbose": True}, seconds=10)

    async def version(self) -> JSONObject:
        return await self.call(RUNTIME, "Version", {}, seconds=10)

    async def run_sandbox(self, config: JSONObject, handler: str = "") -> str:
        reply = await self.call(RUNTIME, "RunPodSandbox", {"config": config, "runtimeHandler": handler})
        return str(reply["podSandboxId"])

    async def stop_sandbox(self, sandbox_id: str) -> None:
        await self.call(RUNTIME, "StopPodSandbox", {"podSandboxId": sandbox_id})

    async def remove_sandbox(self, sandbox_id: str) -> None:
        await self.call(RUNTIME, "RemovePodSandbox", {"podSandboxId": sandbox_id})

    async def create_container(self, sandbox_id: str, config: JSONObject, sandbox_config: JSONObject) -> str:
        body = {"podSandboxId": sandbox_id, "config": config, "sandboxConfig": sandbox_config}
        return str((await self.call(RUNTIME, "CreateContainer", body))["containerId"])

    async def start_container(self, container_id: str) -> None:
        await self.call(RUNTIME, "StartContainer", {"containerId": container_id})

    async def stop_container(self, container_id: str, grace_seconds: int) -> None:
        body = {"containerId": container_id, "timeout": grace_seconds}
        await self.call(RUNTIME, "StopContainer", body, seconds=grace_seconds + 30)

    async def remove_container(self, container_id: str) -> None:
        await self.call(RUNTIME, "RemoveContainer", {"containerId": container_id})

    async def exec_sync(self, container_id: str, command: list[str], seconds: int) -> tuple[bytes, int]:
        """Run a command in a container and return its output (stdout, then stderr) and exit code.

        ``seconds`` is the command's timeout.
        """
        body = {"containerId": container_id, "cmd": command, "timeout": seconds}
        reply = await self.call(RUNTIME, "ExecSync", body, seconds=seconds + 10 if seconds else CALL_SECONDS)
        output = base64.b64decode(reply.get("stdout") or "") + base64.b64decode(reply.get("stderr") or "")
        return output, int(reply.get("exitCode") or 0)

    async def streaming_url(self, method: str, body: JSONObject) -> str:
        """Call the CRI ``method`` Exec, Attach or PortForward with the request ``body``; return the streaming URL."""
        return str((await self.call(RUNTIME, method, body))["url"])

    async def image(self, image: str) -> JSONObject | None:
        """Call ImageStatus: return the CRI Image with this name or id, or None if it is not present."""
        return (await self.call(IMAGES, "ImageStatus", {"image": {"image": image}})).get("image") or None

    async def pull(self, image: str, auth: JSONObject | None = None) -> str:
        """Pull an image. That may take any time, as long as the runtime makes progress."""
        body: JSONObject = {"image": {"image": image}} | ({"auth": auth} if auth else {})
        reply = await pull_image(partial(self.call, IMAGES, seconds=None), body)
        return str(reply.get("imageRef") or "")

    async def images(self) -> list[JSONObject]:
        return list((await self.call(IMAGES, "ListImages", {})).get("images") or [])

    async def events(self) -> ClientStream:
        """Open the GetContainerEvents stream over an HTTP transport. Each line is one JSON event."""
        assert not isinstance(self._transport, GrpcChannel), "over gRPC there is follow()"
        return await self._transport.stream("POST", f"/{RUNTIME}/GetContainerEvents", body=b"{}")

    async def follow(self, on_begun: Callable[[], None], on_change: Callable[[str], None]) -> None:
        """Call ``on_change`` with the pod UID of every container event, until the runtime ends the stream.

        ``on_begun`` is called when the stream has started. Requires a gRPC channel.
        """
        assert isinstance(self._transport, GrpcChannel), "events are followed over gRPC"
        stream = Stub(self._transport, SCHEMA, RUNTIME).stream("GetContainerEvents", {}, on_begun)
        try:
            async with aclosing(stream) as events:
                async for event in events:
                    on_change(event.get("podSandboxStatus", {}).get("metadata", {}).get("uid", ""))
        except GrpcError as error:
            raise CRIError(Status(error.code).name, error.message) from error

    async def sandboxes(self, uid: str = "") -> list[JSONObject]:
        body: JSONObject = {"filter": {"labelSelector": {POD_UID: uid}}} if uid else {}
        return list((await self.call(RUNTIME, "ListPodSandbox", body, seconds=30)).get("items") or [])

    async def containers(self, uid: str = "") -> list[JSONObject]:
        body: JSONObject = {"filter": {"labelSelector": {POD_UID: uid}}} if uid else {}
        return list((await self.call(RUNTIME, "ListContainers", body, seconds=30)).get("containers") or [])

    async def remove_image(self, image: str) -> None:
        await self.call(IMAGES, "RemoveImage", {"image": {"image": image}})

    async def image_file_system(self) -> JSONObject:
        """Call ImageFsInfo: return the usage of the image file system."""
        systems = (await self.call(IMAGES, "ImageFsInfo", {}, seconds=30)).get("imageFilesystems") or [{}]
        return dict(systems[0])

    async def reopen_log(self, container_id: str) -> None:
        await self.call(RUNTIME, "ReopenContainerLog", {"containerId": container_id}, seconds=30)

    async def pod_stats(self) -> list[JSONObject]:
        return list((await self.call(RUNTIME, "ListPodSandboxStats", {}, seconds=30)).get("stats") or [])

    async def container_stats(self) -> list[JSONObject]:
        return list((await self.call(RUNTIME, "ListContainerStats", {}, seconds=30)).get("stats") or [])

    async def observe(self, uid: str) -> RuntimePodStatus:
        """Return a pod's runtime status: its sandboxes and containers, newest first.

        Sandboxes are read last, so a container that died with its sandbox never appears next to a ready sandbox.
        """
        by_name: dict[str, list[Container]] = {}
        for item in await self.containers(uid):
            if (run := await _present(self._container(item))) is not None:
                by_name.setdefault(run.name, []).append(run)
        for runs in by_name.values():
            runs.sort(key=lambda run: (run.attempt, run.created_at), reverse=True)
        found = [await _present(self._sandbox(item)) for item in await self.sandboxes(uid)]
        boxes = [box for box in found if box is not None]
        boxes.sort(key=lambda box: (box.attempt, box.created_at), reverse=True)
        return RuntimePodStatus(tuple(boxes), {name: tuple(runs) for name, runs in by_name.items()})

    async def _sandbox(self, item: JSONObject) -> Sandbox:
        reply = await self.call(RUNTIME, "PodSandboxStatus", {"podSandboxId": item["id"]}, seconds=30)
        status = reply.get("status") or {}
        network = status.get("network") or {}
        more = [ip["ip"] for ip in network.get("additionalIps") or ()]
        return Sandbox(
            id=item["id"],
            attempt=int((item.get("metadata") or {}).get("attempt") or 0),
            is_ready=(status.get("state") or item.get("state")) == "SANDBOX_READY",
            created_at=_seconds(item.get("createdAt")),
            addresses=tuple(ip for ip in (network.get("ip"), *more) if ip),
        )

    async def network_namespace(self, sandbox_id: str) -> Path:
        """Return the file of a sandbox's network namespace: Sextant's runtime names it, and containerd a process."""
        reply = await self.call(RUNTIME, "PodSandboxStatus", {"podSandboxId": sandbox_id, "verbose": True}, seconds=30)
        info = orjson.loads((reply.get("info") or {}).get("info") or "{}")
        if path := info.get("namespaces", {"net": info.get("pid") and f"/proc/{info['pid']}/ns/net"}).get("net"):
            return Path(path)
        raise CRIError("UNIMPLEMENTED", "the container runtime does not tell the pod's network namespace")

    async def _container(self, item: JSONObject) -> Container:
        reply = await self.call(RUNTIME, "ContainerStatus", {"containerId": item["id"]}, seconds=30)
        return container_of(item, reply.get("status") or {})


async def _present[T](question: Awaitable[T]) -> T | None:
    """Await a CRI call; return None on NOT_FOUND, which means the object was removed since it was listed."""
    try:
        return await question
    except CRIError as error:
        if error.code != "NOT_FOUND":
            raise
        return None


def container_of(item: Mapping[str, Any], status: Mapping[str, Any]) -> Container:
    """Convert a ListContainers entry (``item``) and its CRI ContainerStatus to a ``Container``."""
    labels = item.get("labels") or {}
    annotations = item.get("annotations") or {}
    metadata = item.get("metadata") or {}
    image = status.get("image") or {}
    return Container(
        id=item["id"],
        name=labels.get(CONTAINER_NAME) or metadata.get("name") or "",
        attempt=int(metadata.get("attempt") or 0),
        state=_STATES.get(status.get("state") or item.get("state") or "", State.UNKNOWN),
        sandbox_id=item.get("podSandboxId") or "",
        spec_hash=annotations.get(CONTAINER_HASH) or "",
        streak=int(annotations.get(RESTART_STREAK) or 0),
        round=int(annotations.get(RESTART_ROUND) or 0),
        exit_code=int(status.get("exitCode") or 0),
        reason=status.get("reason") or "",
        message=status.get("message") or "",
        created_at=_seconds(item.get("createdAt")),
        started_at=_seconds(status.get("startedAt")),
        finished_at=_seconds(status.get("finishedAt")),
        image=image.get("userSpecifiedImage") or image.get("image") or "",
        image_id=status.get("imageRef") or "",
        recursive_read_only=tuple(
            mount["containerPath"] for mount in status.get("mounts") or () if mount.get("recursiveReadOnly")
        ),
        user=_user_of(status.get("user") or {}),
    )


def _user_of(user: Mapping[str, Any]) -> JSONObject:
    """Convert a CRI container user to the API's form, with numeric ids; empty if unknown."""
    linux = user.get("linux")
    if not linux:
        return {}
    groups = [int(group) for group in linux.get("supplementalGroups") or ()]
    numbers = {"uid": int(linux.get("uid") or 0), "gid": int(linux.get("gid") or 0)}
    return {"linux": {**numbers, **({"supplementalGroups": groups} if groups else {})}}


def _seconds(nanoseconds: Any) -> float:
    return int(nanoseconds or 0) / 1e9
