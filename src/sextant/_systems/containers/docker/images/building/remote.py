"""A build's context at a URL: an archive, or a lone Dockerfile. Upstream counterpart: moby's ``remotecontext``."""

import asyncio
import re
import tarfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from pathlib import Path

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.images.errors import ImageError
from sextant._shared.images.locations import stream_url
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.images.uploads import received

_SNIFFED_BYTES = 512
_BINARY = re.compile(rb"[\0-\x08\x0b\x0e-\x1a\x1c-\x1f]")
"""The bytes that no text has, by the standard for MIME sniffing."""


@asynccontextmanager
async def downloaded(daemon: Daemon, url: str, dockerfile: str) -> AsyncIterator[Path]:
    """Yield an archive of the context at ``url``. A text becomes its only file, with the name ``dockerfile``."""
    async with AsyncExitStack() as stack:
        try:
            async with aclosing(stream_url(url)) as body:
                file = await stack.enter_async_context(received(daemon, body))
        except (ImageError, TransportError, ValueError) as error:
            raise DockerError(f"error downloading remote context: {one_sentence(error)}") from error
        yield await asyncio.to_thread(_as_archive, file, dockerfile)


def _as_archive(file: Path, dockerfile: str) -> Path:
    with file.open("rb") as start:
        if _BINARY.search(start.read(_SNIFFED_BYTES)):
            return file
    wrapped = file.with_suffix(".tar")
    with tarfile.open(wrapped, "w") as archive:
        archive.add(file, dockerfile)
    return wrapped
