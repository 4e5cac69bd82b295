"""Gives each Python and Node.js container of a release a debugger, and forwards a port of 127.0.0.1 to it."""

import asyncio
import json
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Self

from sextant._cluster.settings import LOOPBACK
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.port_forward import open_port, relay
from sextant._shared.kube.client.resources import CONFIGMAPS, SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.pod_ports import DEBUG_PORT_ANNOTATION
from sextant._shared.wire.http.messages import TransportError, UpgradeRefusedError
from sextant._shared.wire.local_users import AllowedUsers
from sextant._tools.dev.debugging.images import debugger_image
from sextant._tools.dev.debugging.runtimes import (
    Runtime,
    add_debugger,
    attach_configuration,
    obstacle,
    run_without_election,
    runtime_of,
)
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.builds.release import Release
from sextant._tools.project.deploying.logs import list_pods, running_containers
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads

_PORTS_TRIED = 100


@dataclass(slots=True)
class _Forward:
    """A port that is the same here and in the pod, as debugpy tells editors its own for each child process."""

    name: str
    namespace: str
    port: int = 0
    configuration: JSONObject = field(default_factory=dict)


class DebugSession:
    """The debuggers of one project. They listen on their pods' loopback, which only port forwarding reaches."""

    def __init__(self, client: RestClient, project: str, target: Target, cache: BuildCache) -> None:
        self._client = client
        self._project = project
        self._target = target
        self._cache = cache
        self._forwards: dict[tuple[str, str, Runtime], _Forward] = {}
        self._servers: list[asyncio.Server] = []
        self._told: set[str] = set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for server in self._servers:
            server.close()

    async def instrument(self, release: Release, objects: list[JSONObject]) -> None:
        """Add debuggers to the long-running containers in ``objects`` that run the images of ``release``."""
        images: dict[Runtime, str] = {}
        for source, artifact in release.artifacts.items():
            image = self._target.image_name(source, artifact.image)
            for obj in objects:
                for container in workloads.containers_of(obj):
                    if container.get("image") == image and workloads.keeps_running(obj, container):
                        await self._instrument(obj, container, artifact, images, objects)
        if not images:
            self._tell("warning: --debug has no effect, as no built container runs Python or Node.js")

    def announce(self) -> None:
        """Say where each debugger listens and how to attach, unless that was said before."""
        for (_, _, runtime), forward in self._forwards.items():
            kind = "debugpy" if runtime is Runtime.PYTHON else "the inspector"
            self._tell(
                f"{kind} of {forward.name} is at {LOOPBACK}:{forward.port}; for the configurations of "
                f".vscode/launch.json:\n{json.dumps(forward.configuration)}"
            )

    async def _instrument(
        self,
        obj: JSONObject,
        container: JSONObject,
        artifact: Artifact,
        images: dict[Runtime, str],
        objects: list[JSONObject],
    ) -> None:
        name = obj["metadata"]["name"]
        template = obj["spec"]["template"]
        runtime = runtime_of(container, artifact.process)
        reason = obstacle(template, container, runtime) if runtime else "it seems to run neither Python nor Node.js"
        if reason or not runtime:
            self._tell(f"note: {name} gets no debugger, as {reason}")
            return
        if runtime not in images:
            async with self._cache.locked(is_shared=True):
                image = await debugger_image(runtime, self._cache)
                images[runtime] = self._target.image_name(f"debugger-{runtime.name.lower()}", image)
                await self._target.deliver(image, images[runtime], self._cache.access)
        if (key := (workloads.describe(obj), container["name"], runtime)) not in self._forwards:
            self._forwards[key] = await self._listen(_Forward(name, obj["metadata"]["namespace"]), runtime.value)
        forward = self._forwards[key]
        forward.configuration = attach_configuration(name, artifact, runtime, forward.port)
        inherited = await _inherited_variables(self._client, container, forward.namespace, objects)
        add_debugger(template, container, artifact.process, runtime, images[runtime], forward.port, inherited=inherited)
        if run_without_election(obj, container):
            self._tell(f"note: {name} runs as one replica without --leader-elect, so a breakpoint costs no Lease")
        annotations = workloads.section(template, "metadata", "annotations")
        annotations[f"{DEBUG_PORT_ANNOTATION}{forward.port}"] = container["name"]

    async def _listen(self, forward: _Forward, first_port: int) -> _Forward:
        users = AllowedUsers(self._target.layout.allowed_users)

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            def report(text: str) -> None:
                self._tell(f"warning: the debugger of {forward.name} does not answer yet: {text}")

            if refusal := users.refusal(writer.get_extra_info("socket")):
                self._tell(f"warning: a client of the debugger of {forward.name} was refused: {refusal}")
                writer.transport.abort()
                return
            try:
                socket = await open_port(self._client, await self._pod(forward), forward.port)
                await relay(socket, reader, writer, report, ends_with_input=True)
            except (SextantError, TransportError, UpgradeRefusedError, OSError) as error:
                report(one_sentence(error))
            finally:
                writer.close()

        for forward.port in range(first_port, first_port + _PORTS_TRIED):
            try:
                self._servers.append(await asyncio.start_server(serve, LOOPBACK, forward.port))
            except OSError:
                continue
            return forward
        raise DevError(f"no port from {first_port} to {forward.port} is free for the debugger of {forward.name}")

    async def _pod(self, forward: _Forward) -> JSONObject:
        """Return the newest pod in which the debugged container runs."""
        annotation = f"{DEBUG_PORT_ANNOTATION}{forward.port}"
        pods = [
            pod
            for pod in await list_pods(self._client, self._project, {forward.namespace})
            for status in running_containers(pod)
            if (pod["metadata"].get("annotations") or {}).get(annotation) == status["name"]
        ]
        if not pods:
            raise DevError("no container of it runs")
        return max(pods, key=lambda pod: (pod["metadata"]["creationTimestamp"], pod["metadata"]["name"]))

    def _tell(self, text: str) -> None:
        if text not in self._told:
            self._told.add(text)
            self._cache.progress(text)


async def _inherited_variables(
    client: RestClient, container: JSONObject, namespace: str, objects: list[JSONObject]
) -> set[str]:
    """Return the variables of a container's ``envFrom``, by the project's ``objects`` or those that can be read."""
    own = {(obj["kind"], meta.name(obj)): obj for obj in objects if meta.namespace(obj) == namespace}
    names = set[str]()
    for entry in container.get("envFrom") or ():
        resource = SECRETS if entry.get("secretRef") else CONFIGMAPS
        name = (entry.get("secretRef") or entry.get("configMapRef") or {}).get("name", "")
        with suppress_status(HTTPStatus.FORBIDDEN):
            source = own.get((resource.kind, name)) or await find(client, resource, name, namespace) or {}
            keys = (*(source.get("data") or ()), *(source.get("stringData") or ()))
            names.update(f"{entry.get('prefix') or ''}{key}" for key in keys)
    return names
