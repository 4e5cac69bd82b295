"""The client's side of attach and exec: a hijacked connection or a WebSocket, and the keys that detach from it."""

import asyncio
import contextlib
import fcntl
import struct
import termios
from collections.abc import Awaitable, Callable
from typing import Protocol

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.wire.http.messages import WebSocket
from sextant._shared.wire.http.raw import RawConnection

FRAME_HEADER = struct.Struct(">BxxxI")
"""In a multiplexed stream, precedes each piece of output with its stream's number and its length."""
DEFAULT_DETACH_KEYS = b"\x10\x11"
_NAMED_KEYS = {"DEL": 127} | {f"ctrl-{key}": code for code, key in enumerate("@abcdefghijklmnopqrstuvwxyz[\\]^_")}
_HEAD_POLLS = 500
_HEAD_POLL_SECONDS = 0.002
_LINGER_SECONDS = 60.0


class InputSource(Protocol):
    """Where the input of an attached process comes from."""

    async def read(self) -> bytes:
        """Return the next input, or ``b""`` if the client has closed its side or has gone."""
        ...


class Client(InputSource, Protocol):
    """A client that is attached to a process."""

    async def write(self, stream: int, data: bytes) -> None:
        """Send output, and wait while the client is behind. Raises ConnectionError if it has gone."""
        ...


class HijackedClient:
    """A client on the connection of its HTTP request."""

    def __init__(self, connection: RawConnection, clock: Clock, *, is_multiplexed: bool) -> None:
        self._connection = connection
        self._clock = clock
        self._is_multiplexed = is_multiplexed
        self._has_written = False
        self._writing = asyncio.Lock()

    async def read(self) -> bytes:
        try:
            return await self._connection.read()
        except ConnectionError:
            return b""

    async def write(self, stream: int, data: bytes) -> None:
        header = FRAME_HEADER.pack(stream, len(data)) if self._is_multiplexed else b""
        async with self._writing:
            if not self._has_written:
                await self._wait_until_head_is_read()
                self._has_written = True
            await self._connection.write(header + data)

    async def _wait_until_head_is_read(self) -> None:
        """Keep the output apart from the reply's head: docker-py loses what it receives together with that."""
        for _ in range(_HEAD_POLLS):
            descriptor = self._connection.fileno()
            if descriptor < 0 or not any(fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))):  # nothing is unread
                return
            await self._clock.sleep(_HEAD_POLL_SECONDS)

    async def finish(self) -> None:
        """End the output and discard the input. Closing with unread input would show the client a reset instead."""
        with contextlib.suppress(TimeoutError, ConnectionError):
            await self._connection.write_eof()
            async with timeout(self._clock, _LINGER_SECONDS):
                while await self.read():
                    pass


class WebSocketClient:
    """A client that gets both streams as binary messages."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket

    async def read(self) -> bytes:
        while (message := await self._socket.receive()) is not None:
            if message:
                return message.encode() if isinstance(message, str) else message
        return b""

    async def write(self, stream: int, data: bytes) -> None:
        del stream
        await self._socket.send(data)


def parse_detach_keys(text: str) -> bytes | None:
    """Return the bytes of a list such as ``ctrl-p,q``, or None if it is invalid."""
    codes = bytearray()
    for key in text.split(",") if text else ():
        if key in _NAMED_KEYS:
            codes.append(_NAMED_KEYS[key])
        elif len(key) == 1 and key.isascii():
            codes.append(ord(key))
        else:
            return None
    return bytes(codes)


async def copy_input(client: InputSource, write: Callable[[bytes], Awaitable[object]], detach_keys: bytes) -> bool:
    """Copy a client's input up to its end or to the ``detach_keys``, if any. Return whether those were typed."""
    held = b""  # what may be the beginning of the keys
    while piece := await client.read():
        data = held + piece
        if detach_keys and detach_keys in data:
            await write(data.partition(detach_keys)[0])
            return True
        beginnings = (detach_keys[:size] for size in reversed(range(len(detach_keys))))
        held = next(filter(data.endswith, beginnings), b"")
        await write(data.removesuffix(held))
    if held:
        await write(held)
    return False
