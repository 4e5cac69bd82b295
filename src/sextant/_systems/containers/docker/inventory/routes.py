"""The engine's part of the kubelet API. The API server has authorized each request, and filters each answer."""

import asyncio
import contextlib
import math

import msgspec

from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.kube.kinds import compose_labels as compose
from sextant._shared.kube.kinds import docker_inventory as inventory
from sextant._shared.wire.http.messages import Request, Response
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers.states import shown_state
from sextant._systems.containers.docker.engine import Engine
from sextant._systems.containers.docker.errors import NotModifiedError
from sextant._systems.containers.docker.inventory.disk import measure_disk
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError

_REUSE_SECONDS = 10.0
"""For how long a measurement of the disk answers further requests, since it visits every file."""


class Inventory:
    """Answers the paths below ``KUBELET_SECTION``."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._measuring = asyncio.Lock()
        self._usage = inventory.DiskUsage()
        self._measured_at = -math.inf

    async def handle(self, request: Request, parts: list[str]) -> Response:
        engine = self._engine
        try:
            match request.method, parts:
                case "GET", ["containers"]:
                    return _json_response(inventory.Containers([self._describe(one) for one in engine.store.all()]))
                case "GET", ["diskusage"]:
                    return _json_response(await engine.daemon.shield(self._disk_usage()))
                case "POST", ["containers", container_id, action] if action in (*inventory.ACTIONS, "remove"):
                    await engine.daemon.shield(self._act(engine.store.get(container_id), action))
                    return _json_response({})
        except SextantError as error:
            raise RequestError(500, one_sentence(error)) from error
        raise RequestError(404, f"404 page not found: {request.path}")

    def _describe(self, container: Container) -> inventory.Container:
        mounts = [
            inventory.Mount(entry["Type"], entry.get("Name") or entry["Source"], entry["Destination"], not entry["RW"])
            for entry in container.mounts
        ]
        mounts += [inventory.Mount("tmpfs", "", path) for path in container.host_config.get("Tmpfs") or ()]
        # The check's command may have a password, and no pod shows that of a container which has never run.
        state = msgspec.structs.replace(shown_state(container, self._engine.networks), health_check=[])
        return inventory.Container(
            container.id,
            container.name,
            container.namespace,
            state,
            container.pod,
            container.labels.get(compose.PROJECT, ""),
            "" if container.labels.get(compose.ONE_OFF) == "True" else container.labels.get(compose.SERVICE, ""),
            mounts,
            is_auto_removed=bool(container.host_config["AutoRemove"]),
        )

    async def _disk_usage(self) -> inventory.DiskUsage:
        clock = self._engine.daemon.clock
        async with self._measuring:
            if clock.monotonic() - self._measured_at > _REUSE_SECONDS:
                self._usage = await measure_disk(self._engine)
                self._measured_at = clock.monotonic()
            return self._usage

    async def _act(self, container: Container, action: str) -> None:
        """Act as Docker's command of that name does. A removal first stops the container, and keeps its volumes."""
        containers = self._engine.containers
        with contextlib.suppress(NotModifiedError):
            if action == "start":
                await containers.supervisor.start(container)
            elif action == "restart":
                await containers.supervisor.restart(container, "", None)
            else:
                await containers.supervisor.stop(container, "", None)
        if action == "remove":
            async with self._engine.store.lock(container):  # `AutoRemove` may be at work
                is_left = container in self._engine.store
            if is_left:
                await containers.remove(container, is_forced=True)


def _json_response(document: object) -> Response:
    return Response(200, [("content-type", "application/json")], msgspec.json.encode(document))
