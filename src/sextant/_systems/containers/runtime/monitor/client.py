"""A client connection inside the pod monitor.

Requests and replies are JSON lines; an exec request also passes file descriptors. After ``attach``, both sides send
frames: a one-byte stream number, a four-byte big-endian length, and the data.

A client that falls behind is disconnected, unless it attached as ``lossless``: then the container waits for it.
"""

import contextlib
import json
import os
import selectors
import socket
import struct
from collections.abc import Callable
from typing import Any, Protocol

from sextant._systems.containers.runtime.monitor.container import Container
from sextant._systems.containers.runtime.monitor.log import STDERR, STDOUT

READ_BYTES = 65536
CLIENT_BUFFER_BYTES = 1 << 20
_LOSSLESS_BUFFER_BYTES = 1 << 24
"""More than the pipes hold, which are emptied when the container exits."""
_LAST_DELIVERY_SECONDS = 5
STDIN_BUFFER_BYTES = 1 << 18
REQUEST_BYTES = 1 << 20


class Owner(Protocol):
    """The pod monitor's methods that a client connection calls."""

    @property
    def selector(self) -> selectors.BaseSelector: ...

    def dispatch(self, client: Client, line: bytes) -> None: ...

    def on_frame(self, container: Container, stream: int, data: bytes) -> None: ...

    def on_client_closed(self, client: Client) -> None: ...


class Client:
    """A client's connection to the pod monitor: one request, followed by its replies or attach frames."""

    def __init__(self, monitor: Owner, connection: socket.socket) -> None:
        self.monitor = monitor
        self.socket = connection
        self.inbox = b""
        self.outbox = b""
        self.fds: list[int] = []
        self.attached: Container | None = None
        self.streams = [STDOUT, STDERR]
        self.closes_stdin = False
        self.on_backlog: Callable[[Client], None] | None = None
        """For a lossless client: called when its pending output may have changed."""
        self.is_closing = False
        self.is_closed = False
        connection.setblocking(False)
        monitor.selector.register(connection, selectors.EVENT_READ, self.on_event)

    def on_event(self, mask: int) -> None:
        try:
            if mask & selectors.EVENT_WRITE:
                self._flush()
            if mask & selectors.EVENT_READ and not self.is_closed:
                self._receive()
        except OSError:
            self.close()

    def reply(self, document: dict[str, Any], *, last: bool = True) -> None:
        self.send(json.dumps(document).encode() + b"\n")
        if last:
            self.finish()

    def frame(self, stream: int, data: bytes) -> None:
        if stream in self.streams:
            self.send(struct.pack(">BI", stream, len(data)) + data)

    def send(self, data: bytes) -> None:
        if self.is_closed:
            return
        self.outbox += data
        if len(self.outbox) > (_LOSSLESS_BUFFER_BYTES if self.on_backlog else CLIENT_BUFFER_BYTES):
            self.close()  # too slow: the container and the other clients go on
            return
        try:
            self._flush()
        except OSError:
            self.close()

    def finish(self) -> None:
        """Close the connection once all pending output has been sent."""
        self.is_closing = True
        if not self.outbox:
            self.close()

    def deliver_rest(self) -> None:
        """Block for a short time to send the pending output, before the monitor exits."""
        with contextlib.suppress(OSError):  # the client has gone, or takes nothing
            self.socket.settimeout(_LAST_DELIVERY_SECONDS)
            self.socket.sendall(self.outbox)
        self.close()

    def close(self) -> None:
        if self.is_closed:
            return
        self.is_closed = True
        self._select(0)
        self.socket.close()
        for fd in self.fds:
            os.close(fd)
        self.fds = []
        self.monitor.on_client_closed(self)

    def watch(self) -> None:
        """Update the selector: wait for writability while output is pending, and for input while stdin has room."""
        if self.is_closed:
            return
        full = self.attached is not None and len(self.attached.stdin_buffer) > STDIN_BUFFER_BYTES
        mask = (0 if full else selectors.EVENT_READ) | (selectors.EVENT_WRITE if self.outbox else 0)
        self._select(mask)
        if self.on_backlog:
            self.on_backlog(self)

    def _select(self, mask: int) -> None:
        selector = self.monitor.selector
        is_known = self.socket in selector.get_map()
        if mask:
            (selector.modify if is_known else selector.register)(self.socket, mask, self.on_event)
        elif is_known:
            selector.unregister(self.socket)

    def _flush(self) -> None:
        while self.outbox:
            try:
                sent = self.socket.send(self.outbox)
            except BlockingIOError:
                break
            self.outbox = self.outbox[sent:]
        if self.is_closing and not self.outbox:
            self.close()
        else:
            self.watch()

    def _receive(self) -> None:
        try:
            data, fds, _, _ = socket.recv_fds(self.socket, READ_BYTES, 4)
        except BlockingIOError:
            return
        self.fds.extend(fds)
        if not data:
            self.close()
            return
        self.inbox += data
        if self.attached is not None:
            self.take_frames(self.attached)
        elif b"\n" in self.inbox:
            line, _, self.inbox = self.inbox.partition(b"\n")
            self.monitor.dispatch(self, line)
        elif len(self.inbox) > REQUEST_BYTES:
            self.close()

    def take_frames(self, container: Container) -> None:
        while len(self.inbox) >= 5:
            stream, size = struct.unpack_from(">BI", self.inbox)
            if len(self.inbox) < 5 + size:
                return
            data, self.inbox = self.inbox[5 : 5 + size], self.inbox[5 + size :]
            self.monitor.on_frame(container, stream, data)
        self.watch()
