"""Reads or follows the log of a pod's container."""

from collections.abc import Callable, Sequence

from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient


async def copy_log(
    client: RestClient,
    namespace: str,
    pod: str,
    query: Sequence[tuple[str, str]],
    write: Callable[[list[bytes]], None],
    max_line_bytes: int | None = None,
) -> bytes:
    """Pass the complete lines to ``write`` as they arrive, and return what follows the last line feed.

    A line is broken once more than ``max_line_bytes`` of it are waiting.
    """
    stream = await client.stream("GET", PODS.path(namespace, pod, "log"), query, accept="text/plain, */*")
    splitter = LineSplitter()
    try:
        while piece := await stream.read():
            write(splitter.feed(piece))
            if max_line_bytes and len(splitter.rest) > max_line_bytes:
                write(splitter.feed(b"\n"))
    finally:
        await stream.close()
    return bytes(splitter.rest)
