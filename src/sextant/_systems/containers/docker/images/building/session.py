"""The node's side of a build: it starts the worker, supplies base images, and adds the result."""

import asyncio
import os
import re
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress

import msgspec
import orjson

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import find_program
from sextant._shared.images.building.cache import link_or_copy
from sextant._shared.images.building.dockerfile import Instruction, command_of
from sextant._shared.images.oci.manifest import Descriptor, Manifest, load_object, parse_manifest
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import JOBS
from sextant._shared.kube.client.rest import WriteOptions
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError, ForbiddenError, InvalidParameterError
from sextant._systems.containers.docker.images import registries
from sextant._systems.containers.docker.images.building.cache import open_cache
from sextant._systems.containers.docker.images.building.options import BuildOptions
from sextant._systems.containers.docker.images.building.remote import downloaded
from sextant._systems.containers.docker.images.catalog import Catalog, is_id_prefix
from sextant._systems.containers.docker.images.creation import store_manifest
from sextant._systems.containers.docker.images.logins import host_of
from sextant._systems.containers.docker.images.messages import CommandError, Messages, output
from sextant._systems.containers.docker.images.names import familiar, parse_name, short_id
from sextant._systems.containers.docker.images.uploads import received
from sextant._systems.containers.docker.objects import NAMESPACE
from sextant._systems.containers.runtime.containerd.storage import uninterrupted
from sextant._systems.containers.runtime.image.store import Image

_MAX_MESSAGE_BYTES = 1 << 20
_STOP_SECONDS = 30.0
_FAILED_RUN = re.compile(r'building at STEP "RUN .*exit status (\d+)$')
_RUN_STEP = re.compile(r"Step \d+/\d+ : RUN (?:--\S+ )*(.*)")


class Build:
    """One build. ``logins`` are the client's, by registry."""

    def __init__(self, catalog: Catalog, options: BuildOptions, logins: Mapping[str, Credentials]) -> None:
        self._catalog = catalog
        self._options = options
        self._logins = logins
        self._cache = open_cache(catalog.daemon)
        self._bases: dict[str, str] = {}
        self._last_command = ""

    async def run(self, body: AsyncIterator[bytes]) -> Messages:
        daemon = self._catalog.daemon
        async with AsyncExitStack() as stack:
            job = self._options.job
            remote = self._options.remote
            context = downloaded(daemon, remote, job.dockerfile) if remote else received(daemon, body)
            job.archive = str(await stack.enter_async_context(context))
            job.cache = str(self._cache.root.parent)
            job.runtime = str(daemon.context.config.image_root)
            reader, writer = await stack.enter_async_context(_worker(daemon))
            writer.write(msgspec.json.encode(job) + b"\n")
            while "image" not in (message := await self._receive(reader)):
                if "line" in message:
                    yield output(message["line"])
                    continue
                async for progress in await stack.enter_async_context(aclosing(self._pull_base(message["base"]))):
                    yield progress
                base = await self._admit_base(message["base"], stack)
                writer.write(orjson.dumps(base.to_json()) + b"\n")
            image = await self._add_result(message["image"], self._bases.get(message["parent"], ""))
            for tag in self._options.tags:
                self._catalog.tag(image, tag)
        yield output(f" ---> {short_id(image.id)}")
        yield {"aux": {"ID": image.id}}
        yield output(f"Successfully built {short_id(image.id)}")
        for tag in self._options.tags:
            yield output(f"Successfully tagged {familiar(tag)}")

    async def _receive(self, reader: asyncio.StreamReader) -> JSONObject:
        """Return the worker's next message, or raise its error."""
        line = await reader.readline()
        if not line.endswith(b"\n"):
            raise DockerError("the builder has ended without a result: see the node's log")
        message: JSONObject = orjson.loads(line)
        if step := _RUN_STEP.fullmatch(message.get("line", "")):
            self._last_command = " ".join(command_of(Instruction(0, "RUN", (), step[1]), ("/bin/sh", "-c")))
        if "error" not in message:
            return message
        if failed := _FAILED_RUN.search(message["error"]):
            raise CommandError(self._last_command, int(failed[1]))
        raise (InvalidParameterError if message["status"] == 400 else DockerError)(message["error"])

    async def _pull_base(self, name: str) -> Messages:
        image = self._catalog.find(name)
        if image and (not self._options.pulls or is_id_prefix(name, image)):
            return
        yield output(f"pulling {name}")
        reference = parse_name(name)
        login = self._logins.get(host_of(reference.host), Credentials())
        async with aclosing(registries.pull(self._catalog, reference, login)) as messages:
            async for message in messages:
                yield message

    async def _admit_base(self, name: str, stack: AsyncExitStack) -> Descriptor:
        """Return the manifest of a base image that the cluster would run, and keep its blobs until ``stack`` ends."""
        catalog = self._catalog
        image = catalog.get(name)
        manifest, _ = catalog.node.read(image.manifest)
        blobs = [image.manifest, image.id, *(layer.digest for layer in manifest.layers)]
        await stack.enter_async_context(catalog.node.lease(blobs))
        # A dry run of a Job passes the same image policies as a pod, but no quota.
        pod = {"restartPolicy": "Never", "containers": [{"name": "base", "image": catalog.pod_name(image, name)}]}
        job = {"metadata": {"generateName": "build-"}, "spec": {"template": {"spec": pod}}}
        try:
            await catalog.daemon.client.create(JOBS, job, NAMESPACE, options=WriteOptions(dry_run=True))
        except StatusError as error:
            raise ForbiddenError(f"the cluster does not admit the base image {name}: {error}") from error
        if catalog.is_listed(image):
            self._bases[name] = image.id
        return Descriptor.of(manifest.media_type, catalog.content.read(image.manifest))

    async def _add_result(self, digest: str, parent: str) -> Image:
        async with self._catalog.node.lease():
            manifest = await uninterrupted(asyncio.to_thread(self._copy_result, digest))
            return await self._catalog.add(manifest, parent=parent)

    def _copy_result(self, digest: str) -> str:
        """Put the built image into the node's content store with the client's labels, and return its manifest."""
        source, target = self._cache.content, self._catalog.content
        manifest = parse_manifest(source.read(digest))
        assert isinstance(manifest, Manifest)
        for layer in manifest.layers:
            if not target.has(layer.digest, layer.size):
                staged = target.ingest_path(f"built-{os.urandom(8).hex()}")
                link_or_copy(source.path(layer.digest), staged)
                staged.replace(target.path(layer.digest))
        document = load_object(source.read(manifest.config.digest), "image config")
        for step in document.get("history") or ():
            if step.get("comment", "").startswith("FROM "):  # names an image in buildah's storage
                del step["comment"]
        settings = document.setdefault("config", {})
        labels = settings.get("Labels") or {}
        labels.pop("io.buildah.version", None)
        settings["Labels"] = dict(sorted((labels | self._options.labels).items())) or None
        return store_manifest(target, document, manifest.layers)


@asynccontextmanager
async def _worker(daemon: Daemon) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    # Docker could be this engine, and Podman would pull without the image policies.
    environment = os.environ | {"SEXTANT_BUILDER": "buildah"}
    if not environment.get("BUILDAH_RUNTIME"):
        environment["BUILDAH_RUNTIME"] = find_program(daemon.context.config.runc)
    environment.pop("NOTIFY_SOCKET", None)  # runc would wait for a step to report that it is ready
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "sextant._systems.containers.docker.images.building.worker"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        env=environment,
        limit=_MAX_MESSAGE_BYTES,
        start_new_session=True,
    )
    assert process.stdout is not None
    assert process.stdin is not None
    try:
        yield process.stdout, process.stdin
    finally:
        process.stdin.close()
        try:
            async with timeout(daemon.clock, _STOP_SECONDS):
                await process.stdout.read()
        except TimeoutError:
            with suppress(ProcessLookupError):
                process.kill()
        await process.wait()
