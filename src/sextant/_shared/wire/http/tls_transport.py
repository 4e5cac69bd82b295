"""A TLS transport for servers with many mostly idle connections: OpenSSL reads and writes the socket itself.

The event loop's TLS transport passes data through memory buffers that never shrink, so one large message costs a
connection half a megabyte for life. An idle connection here holds no buffer. The price is a system call for each TLS
record that is written, and two for each that is read.
"""

import asyncio
import socket
import ssl
from contextlib import suppress
from typing import Any, Final

RECORD_BYTES: Final = 16 * 1024
RECORDS_PER_TURN: Final = 16
"""The most records that are read from one peer before other connections are served."""
_TCP_CORK: Final[int] = getattr(socket, "TCP_CORK", 0)
_WOULD_BLOCK: Final = (ssl.SSLWantReadError, ssl.SSLWantWriteError)


async def handshake(sock: ssl.SSLSocket) -> None:
    """Complete the TLS handshake of a non-blocking socket.

    Raises:
        OSError: the handshake failed.

    """
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    while True:
        try:
            sock.do_handshake()
        except ssl.SSLWantReadError:
            watch, unwatch = loop.add_reader, loop.remove_reader
        except ssl.SSLWantWriteError:
            watch, unwatch = loop.add_writer, loop.remove_writer
        else:
            return
        ready.clear()
        watch(sock.fileno(), ready.set)
        try:
            await ready.wait()
        finally:
            unwatch(sock.fileno())


class SocketTLSTransport(asyncio.Transport):
    """The transport of a TCP socket whose TLS handshake is complete. It owns the socket.

    The protocol is paused while any output is unsent, whatever the write buffer limits. ``close`` waits up to
    ``linger_seconds`` for the peer to read the output and close too. Renegotiation is not supported.
    """

    __slots__ = ("_fd", "_is_closing", "_is_reading", "_linger", "_loop", "_protocol", "_socket", "_timer", "_unsent")

    def __init__(self, sock: ssl.SSLSocket, protocol: asyncio.Protocol, linger_seconds: float) -> None:
        super().__init__({"socket": sock, "ssl_object": sock, "peername": sock.getpeername()})
        self._loop = asyncio.get_running_loop()
        self._socket, self._fd = sock, sock.fileno()
        self._protocol: Any = protocol
        self._linger = linger_seconds
        self._timer: asyncio.TimerHandle | None = None
        self._unsent: list[memoryview] = []
        self._is_reading = self._is_closing = False
        self.resume_reading()
        protocol.connection_made(self)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        if self._is_reading and not self._is_closing:
            self._is_reading = False
            self._loop.remove_reader(self._fd)

    def resume_reading(self) -> None:
        if not self._is_reading and self._fd >= 0:
            self._is_reading = True
            self._loop.add_reader(self._fd, self._read)

    def _read(self) -> None:
        """Read whole records, so that OpenSSL keeps nothing back and the socket alone shows whether input waits."""
        for _ in range(RECORDS_PER_TURN):
            try:
                data = self._socket.recv(RECORD_BYTES)
            except _WOULD_BLOCK:
                return
            except OSError as error:
                self._lose(error)
                return
            if not data:
                self._lose(None)
            elif not self._is_closing:
                self._deliver(data)
            if len(data) < RECORD_BYTES or not self._is_reading:
                return

    def _deliver(self, data: bytes) -> None:
        try:
            self._protocol.data_received(data)
        except Exception as error:
            self._lose(error)
            raise  # the event loop logs it

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing: the socket's send buffer is the limit."""

    def get_write_buffer_size(self) -> int:
        return sum(map(len, self._unsent))

    def can_write_eof(self) -> bool:
        return False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing or not data:
            return
        self._unsent.append(memoryview(bytes(data)))
        if len(self._unsent) == 1:
            self._send()
            if self._unsent:
                self._loop.add_writer(self._fd, self._on_writable)
                self._protocol.pause_writing()

    def _send(self) -> None:
        """Write the unsent output until the socket would block."""
        unsent, send = self._unsent, self._socket.send
        is_corked = len(unsent[0]) > RECORD_BYTES and _TCP_CORK != 0
        try:
            if is_corked:  # the kernel then sends full segments instead of one for each record
                self._socket.setsockopt(socket.IPPROTO_TCP, _TCP_CORK, 1)
            while unsent:
                while (sent := send(unsent[0])) < len(unsent[0]):
                    unsent[0] = unsent[0][sent:]
                del unsent[0]
        except _WOULD_BLOCK:
            pass
        except OSError as error:
            self._lose(error)
            return
        if is_corked:
            self._socket.setsockopt(socket.IPPROTO_TCP, _TCP_CORK, 0)

    def _on_writable(self) -> None:
        self._send()
        if not self._unsent and self._fd >= 0:
            self._loop.remove_writer(self._fd)
            if self._is_closing:
                self._shut_down()
            else:
                self._protocol.resume_writing()

    def close(self) -> None:
        """Close after the unsent output. Input is discarded meanwhile, since unread input would cause a TCP reset."""
        if not self._is_closing:
            self.resume_reading()
            self._is_closing = True
            self._timer = self._loop.call_later(self._linger, self.abort)
            if not self._unsent:
                self._shut_down()

    def _shut_down(self) -> None:
        with suppress(OSError):  # it sends close_notify, and then fails because the peer's has not arrived yet
            self._socket.unwrap()
        with suppress(OSError):  # the peer may be gone
            self._socket.shutdown(socket.SHUT_WR)

    def abort(self) -> None:
        self._lose(None)

    def _lose(self, error: Exception | None) -> None:
        if self._fd < 0:
            return
        self._loop.remove_reader(self._fd)
        self._loop.remove_writer(self._fd)
        if self._timer is not None:
            self._timer.cancel()
        self._fd, self._is_reading, self._is_closing = -1, False, True
        self._unsent.clear()
        self._socket.close()
        self._loop.call_soon(self._tell_lost, error)

    def _tell_lost(self, error: Exception | None) -> None:
        protocol, self._protocol = self._protocol, None
        protocol.connection_lost(error)
