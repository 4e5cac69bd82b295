"""The process of one build. The package's docstring describes its messages."""

import asyncio
import hashlib
import os
import sys
from contextlib import suppress
from pathlib import Path

import msgspec
import orjson

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.images.building.cache import BuildCache, link_or_copy
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.dockerfile_builders import build_dockerfile
from sextant._shared.images.building.leftovers import WORK_PREFIX
from sextant._shared.images.building.network import HOST_NETWORK, NetworkGrants
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.local import LocalImage
from sextant._shared.images.oci.manifest import parse_descriptor
from sextant._shared.images.remote.access import Access
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.images.building.context import own_ignore_rules, read_dockerfile, unpack_context
from sextant._systems.containers.docker.images.building.job import Job
from sextant._systems.containers.docker.images.building.transcript import Transcript

_MAX_LINE_CHARACTERS = 1 << 16
_MAX_JOB_BYTES = 8 << 20


def _send(**message: str | int) -> None:
    for key, value in message.items():
        if isinstance(value, str):
            message[key] = value[:_MAX_LINE_CHARACTERS].encode(errors="replace").decode()
    with suppress(BrokenPipeError):  # the node has gone, and the end of the input is about to cancel the build
        sys.stdout.buffer.write(orjson.dumps(message, option=orjson.OPT_APPEND_NEWLINE))
        sys.stdout.buffer.flush()


def _show(line: str) -> None:
    if line:
        _send(line=line)


class _EngineCache(BuildCache):
    """A build cache that gets its base images from the session's ``answers``."""

    def __init__(self, job: Job, answers: asyncio.Queue[bytes]) -> None:
        super().__init__(Path(job.cache), Path(job.runtime), Access(), _show)
        self.reuses_steps = job.reuses_steps
        self.buildah_options = job.buildah_options
        self.builder_options = job.network_options
        self.closed_ranges = job.closed_ranges
        self._node_content = ContentStore(Path(job.runtime) / "content")
        self._answers = answers

    async def base_image(self, name: str) -> LocalImage:
        _send(base=name)
        top = parse_descriptor(orjson.loads(await self._answers.get()), name)
        for blob in LocalImage(self._node_content, top).parts():
            if not self.content.has(blob.digest, blob.size):
                link_or_copy(self._node_content.path(blob.digest), self.content.path(blob.digest))
        return LocalImage(self.content, top)


async def _build(job: Job, cache: BuildCache) -> None:
    unpacked = Path(job.archive).with_name("context")
    unpack_context(Path(job.archive), unpacked)
    ignored = own_ignore_rules(unpacked, job.dockerfile, _show)  # before the next step may delete .dockerignore
    text = read_dockerfile(unpacked, job.dockerfile)
    dockerfile = Dockerfile(Path(job.dockerfile), job.build_args, job.target, text=text)
    transcript = Transcript(dockerfile)
    cache.progress = lambda line: _show(transcript.reword(line))
    grants = NetworkGrants(has_host=HOST_NETWORK in job.network_options)
    # Cache mounts belong to a context's path, so the builds of one Dockerfile take turns at the same.
    identity = hashlib.sha256(ascii([text, job.target, job.build_args]).encode()).hexdigest()[:16]
    context = cache.root / f"{WORK_PREFIX}{identity}"
    async with cache.locked(is_shared=True):
        async with cache.making(context.name, job.dockerfile):
            remove_tree(context, ignore_errors=True)
            unpacked.rename(context)
            try:
                image = await build_dockerfile(dockerfile, context, cache, ignored, network=grants)
            finally:
                remove_tree(context)
        _send(image=image.top.digest, parent=dockerfile.base_image())
        await asyncio.Event().wait()


async def _serve() -> None:
    reader = asyncio.StreamReader(limit=_MAX_JOB_BYTES)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    job = msgspec.json.decode(await reader.readline(), type=Job)
    answers: asyncio.Queue[bytes] = asyncio.Queue()

    async def listen() -> None:
        async for line in reader:
            answers.put_nowait(line)

    try:
        await first_of(listen(), _build(job, _EngineCache(job, answers)))
    except DockerError as error:
        _send(error=str(error), status=error.status)
    except SextantError as error:
        _send(error=str(error), status=400 if isinstance(error, InvalidArgumentError) else 500)
    except OSError as error:
        _send(error=one_sentence(error), status=500)


if __name__ == "__main__":
    os.umask(0o022)
    asyncio.run(_serve())
