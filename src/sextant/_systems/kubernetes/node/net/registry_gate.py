"""Limits what a pod can change in a registry on the node's loopback, which usually has no login.

Each HTTP/1 request is checked before the registry gets it. Only a strict subset of the protocol passes, without
upgrades, so that any server agrees on where the next request begins. Answers are not read.
TLS cannot be inspected and passes as it is: a registry without TLS drops such a connection, and Sextant's with TLS
and no login takes no pushes from ``LIMITED_PODS_ADDRESS``.
"""

import re
from asyncio import IncompleteReadError, LimitOverrunError, StreamReader, StreamWriter
from collections.abc import Collection
from functools import partial

import orjson

from sextant._shared.kube.kinds.hostports import LOOPBACK, REGISTRY_ANNOTATION
from sextant._shared.wire.egress import LIMITED_PODS_ADDRESS
from sextant._systems.kubernetes.node.net.forwarder import CHUNK, PortForwarder, SocketMaker, copy_stream

TLS_HANDSHAKE = b"\x16"
_HEAD = re.compile(rb"([A-Z]+) (/[!-~]*) HTTP/1\.1\r\n((?:[\w-]+:[\t -~\x80-\xff]*\r\n)*)\r\n")
_PUSH = re.compile(r"/v2/(?P<repository>[^?]+)/(?:manifests/\w[\w.:-]*|blobs/uploads/[\w=-]*)")
_CHUNK_SIZE = re.compile(rb"[0-9A-Fa-f]{1,15}\r\n")
_UPGRADE_FIELDS = (b"upgrade:", b"http2-settings:")


class _DeniedError(Exception):
    """The registry must not get this request."""


def registry_gate(
    port: int, target: int, writable: Collection[str], near: SocketMaker, far: SocketMaker
) -> PortForwarder:
    """Return a forwarder between two ports of loopback, through which only the ``writable`` repositories change."""
    relay = partial(_relay_requests, writable)
    return PortForwarder(
        LOOPBACK, port, LOOPBACK, target, near=near, far=far, source=lambda _: LIMITED_PODS_ADDRESS, relay=relay
    )


async def _relay_requests(
    writable: Collection[str], client: StreamReader, answers: StreamWriter, registry: StreamWriter
) -> None:
    """Pass on reads, and pushes to the ``writable`` repositories. Any other request gets 403, and is the last."""
    try:
        first = await client.read(1)
        if first == TLS_HANDSHAKE:
            registry.write(first)
            await copy_stream(client, registry)
            return
        while first:
            await _relay_request(first + await client.readuntil(b"\r\n\r\n"), writable, client, registry)
            first = await client.read(1)
    except _DeniedError as denial:
        await deny(str(denial), client, answers)
    except (IncompleteReadError, LimitOverrunError) as error:
        raise OSError(f"a request is incomplete or too long: {error}") from error
    registry.write_eof()


async def _relay_request(head: bytes, writable: Collection[str], client: StreamReader, registry: StreamWriter) -> None:
    request = _HEAD.fullmatch(head)
    if request is None:
        raise _DeniedError("the request is not HTTP/1.1")
    push = _PUSH.fullmatch(request[2].decode().partition("?")[0])
    if request[1] not in (b"GET", b"HEAD") and not (push and push["repository"] in writable):
        raise _DeniedError(f"this pod may push only to the repositories in its annotation {REGISTRY_ANNOTATION}")
    length = _body_length(request[3].lower().splitlines())
    lines = head.splitlines(keepends=True)
    registry.write(b"".join(line for line in lines if not line.lower().startswith(_UPGRADE_FIELDS)))
    await registry.drain()
    if length is None:
        await _copy_chunks(client, registry)
    else:
        await _copy_exactly(length, client, registry)


def _body_length(lines: list[bytes]) -> int | None:
    """Return the length that header lines in lower case declare, or None for a chunked body."""
    fields = (line.partition(b":") for line in lines)
    match [(name, value.strip()) for name, _, value in fields if name in (b"content-length", b"transfer-encoding")]:
        case []:
            return 0
        case [(b"transfer-encoding", b"chunked")]:
            return None
        case [(b"content-length", digits)] if re.fullmatch(rb"[0-9]{1,18}", digits):
            return int(digits)
    raise _DeniedError("the length of the request is ambiguous")


async def _copy_chunks(client: StreamReader, registry: StreamWriter) -> None:
    while _CHUNK_SIZE.fullmatch(line := await client.readuntil(b"\r\n")):
        size = int(line, 16)
        registry.write(line)
        await _copy_exactly(size, client, registry)
        if await client.readexactly(2) != b"\r\n":
            break
        registry.write(b"\r\n")
        if size == 0:
            return
    raise _DeniedError("a chunk is malformed, or has an extension or a trailer")


async def _copy_exactly(length: int, client: StreamReader, registry: StreamWriter) -> None:
    for done in range(0, length, CHUNK):
        registry.write(await client.readexactly(min(CHUNK, length - done)))
        await registry.drain()


async def deny(message: str, client: StreamReader, answers: StreamWriter) -> None:
    """Answer with a registry's 403, and wait until the client hangs up."""
    body = orjson.dumps({"errors": [{"code": "DENIED", "message": message}]})
    fields = f"content-type: application/json\r\ncontent-length: {len(body)}\r\nconnection: close"
    try:
        answers.write(f"HTTP/1.1 403 Forbidden\r\n{fields}\r\n\r\n".encode() + body)
    except RuntimeError as error:  # the registry's end of the connection was passed on already
        raise OSError(message) from error
    while await client.read(CHUNK):  # closing with unread input would reset the connection, and lose the answer
        pass
