"""Keeps a Service that has borrowed the registry's port from acting as that registry.

Nodes and tools trust ``localhost:5000`` without a certificate. So a connection is refused if its first request is one
for images or packages, or if it is TLS, which cannot be inspected. The first request is enough: the client is the one
to protect, and a registry's clients begin with such a request. The server is not trusted, and could answer a request
that it has never seen, so nothing that resembles an answer passes before that check.
"""

import asyncio
import re
from asyncio import StreamReader, StreamWriter
from collections.abc import Callable
from urllib.parse import unquote_to_bytes

from sextant._shared.kube.kinds.hostports import LOOPBACK, POLICY_NAME, POLICY_NAMESPACE
from sextant._systems.kubernetes.node.net.forwarder import (
    CHUNK,
    MAX_CONNECTIONS,
    PortForwarder,
    SocketMaker,
    copy_stream,
    local_socket,
)
from sextant._systems.kubernetes.node.net.registry_gate import TLS_HANDSHAKE, deny

_REQUEST = re.compile(rb"(?:GET|HEAD|POST|PUT|PATCH|DELETE) (?:http://[^/ ]*)?(?P<path>/[^ ?]*)")
_REGISTRY_PATH = re.compile(
    rb"/+(v2/(_catalog)?$|v2/.+/(manifests/|blobs/|referrers/|tags/list$)|pypi/|go/(sumdb/|.+/@(v/|latest$)))"
)


class LentPortForwarder(PortForwarder):
    """Forwards a port of loopback. ``refuse`` is called for each refused connection, and returns what to tell it."""

    def __init__(
        self,
        port: int,
        target: tuple[str, int],
        far: SocketMaker,
        refuse: Callable[[], str],
        near: SocketMaker = local_socket,
    ) -> None:
        super().__init__(LOOPBACK, port, *target, near=near, far=far, per_peer=MAX_CONNECTIONS)
        self._refuse = refuse

    async def _exchange(
        self, reader: StreamReader, writer: StreamWriter, far_reader: StreamReader, far_writer: StreamWriter
    ) -> None:
        admitted = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            answering = group.create_task(_copy_answers(far_reader, writer, admitted))
            opening = await _read_opening(reader)
            if _may_be_for_registry(opening):
                answering.cancel()
                await deny(self._refuse(), reader, writer)
            else:
                admitted.set()
                await copy_stream(reader, far_writer, opening)


def refusal_message(port: int, namespace: str, service: str) -> str:
    address = f"{LOOPBACK}:{port}"
    return (
        f"the registry is off, and {address} is lent to the Service {namespace}/{service}, which gets neither TLS nor "
        "a registry's requests there: publish it at another port, or add the line "
        f"'{namespace} {address}' under 'allow' in the ConfigMap {POLICY_NAMESPACE}/{POLICY_NAME}"
    )


async def _read_opening(client: StreamReader) -> bytes:
    """Return the first that a client sends; of HTTP, at least the request's path."""
    data = await client.read(CHUNK)
    while (request := _REQUEST.match(data)) and request.end() == len(data):
        if len(data) >= CHUNK or not (more := await client.read(CHUNK)):
            raise OSError("a request's path is incomplete or too long")
        data += more
    return data


def _may_be_for_registry(opening: bytes) -> bool:
    if request := _REQUEST.match(opening):
        return bool(_REGISTRY_PATH.match(unquote_to_bytes(request["path"])))
    return opening.startswith(TLS_HANDSHAKE)


async def _copy_answers(server: StreamReader, client: StreamWriter, admitted: asyncio.Event) -> None:
    """Pass on what the server sends. A greeting, such as MySQL's, does not wait for the client, which waits for it."""
    first = await server.read(CHUNK)
    start = first.decode("latin-1").lstrip()[: len("HTTP/")]
    is_greeting = len(start) == len("HTTP/") and "/" not in start  # some parsers also take RTSP/ and ICE/
    if first and not is_greeting:
        await admitted.wait()
    await copy_stream(server, client, first)
