"""The connection between the explorer and a worker process.

It is a socket pair, of which one end is the worker's standard input. Windows cannot pass a socket so. There, standard
input names a loopback port and a secret, by which the explorer tells its worker from other callers.
"""

import asyncio
import os
import secrets
import socket
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress

from sextant._shared.foundation.children.processes import Child
from sextant._shared.foundation.clock import SystemClock

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
type Start = Callable[[int], Awaitable[Child]]
"""Starts a worker with this descriptor as its standard input."""

_CAN_PASS_SOCKETS = sys.platform != "win32"
_POLL_SECONDS = 0.2
_CALL_SECONDS = 300
"""A first start compiles the modules, perhaps under a virus scanner."""


class WorkerStartError(ConnectionError):
    """A worker has exited, or was given up, before it connected."""


async def connect_to_worker(start: Start) -> Connection:
    if not _CAN_PASS_SOCKETS:
        return await _await_call(start)
    ours, theirs = socket.socketpair()
    with ours, theirs:
        await start(theirs.fileno())
        return await asyncio.open_connection(sock=ours.dup())


async def connect_to_explorer() -> Connection:
    if _CAN_PASS_SOCKETS:
        return await asyncio.open_connection(sock=socket.socket(fileno=os.dup(sys.stdin.fileno())))
    port, secret = sys.stdin.buffer.readline().split()
    reader, writer = await asyncio.open_connection("127.0.0.1", int(port))
    writer.write(secret)
    return reader, writer


async def _await_call(start: Start) -> Connection:
    secret = secrets.token_hex(32).encode()
    called: asyncio.Future[Connection] = asyncio.get_running_loop().create_future()

    async def admit(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError, OSError):
            if secrets.compare_digest(await reader.readexactly(len(secret)), secret):
                called.set_result((reader, writer))
                return
        writer.close()

    server = await asyncio.start_server(admit, "127.0.0.1", 0)
    readable, writable = os.pipe()
    try:
        os.write(writable, b"%d %s\n" % (server.sockets[0].getsockname()[1], secret))
        worker = await start(readable)
        deadline = SystemClock().monotonic() + _CALL_SECONDS
        while not called.done():
            if worker.returncode is not None:
                raise WorkerStartError(f"the worker exited with code {worker.returncode}")
            if SystemClock().monotonic() >= deadline:
                worker.kill()
                raise WorkerStartError(f"the worker did not connect in {_CALL_SECONDS} seconds")
            await asyncio.wait([called], timeout=_POLL_SECONDS)
        return called.result()
    finally:
        server.close()
        os.close(readable)
        os.close(writable)
