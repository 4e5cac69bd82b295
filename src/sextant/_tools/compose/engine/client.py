"""A blocking client of the Engine API. Each request has its own connection, so threads may share the client.

It reads HTTP itself, because ``http.client`` imports ``ssl`` and ``email``, which takes longer than a whole ``ps``.

A reply may rightly take any time, as those to ``wait`` and ``stop`` do. So it is the engine that has a deadline: while
a reply is silent, the client pings the engine now and then, and gives up if that does not answer.
"""

import contextlib
import io
import os
import select
import socket
import struct
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import IO, Any, Self
from urllib.parse import quote, urlencode

import orjson

from sextant._shared.foundation.errors import SextantError

type Params = Mapping[str, object] | None
"""A query. None is left out, a dict such as ``filters`` becomes JSON, and a list repeats its name."""
STDOUT, STDERR = 1, 2
NOT_FOUND, CONFLICT, LOCKED = 404, 409, 423
_FRAME_HEADER = struct.Struct(">BxxxI")
_PIECE = 1 << 16
_READ_SECONDS = 60.0
_SILENCE_SECONDS = 15.0
"""After how long a silent reply causes a ping."""
_SEND_SECONDS = 300.0


class EngineError(SextantError):
    """The engine has refused a request."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"Error response from daemon: {message}" if status else message)
        self.status = status
        self.message = message

    @property
    def is_about_missing_container(self) -> bool:
        """Whether the container is gone. An unknown route has the same status."""
        return self.status == NOT_FOUND and self.message.startswith("No such container")


class NoEngineError(EngineError):
    """The engine cannot be reached, or has ended before its reply did."""

    def __init__(self, reason: object) -> None:
        super().__init__(0, f"the engine does not answer: {reason}")


class ignoring:  # noqa: N801 - as ``contextlib.suppress``
    """Suppresses the engine's refusals that have one of some statuses."""

    def __init__(self, *statuses: int) -> None:
        self._statuses = statuses

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> bool:
        return isinstance(error, EngineError) and error.status in self._statuses


class _Receiver(io.RawIOBase):
    """Reads a connection, and calls ``on_silence`` whenever nothing has arrived for a while."""

    def __init__(self, connection: socket.socket, on_silence: Callable[[], object]) -> None:
        self._connection = connection
        self._on_silence = on_silence
        self._poll = select.poll()
        self._poll.register(connection, select.POLLIN)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        has_timeout = self._connection.gettimeout() is not None
        while not (has_timeout or self._poll.poll(_SILENCE_SECONDS * 1000)):
            self._on_silence()
        return self._connection.recv_into(buffer)


class Stream:
    """A reply whose body is still to be read. ``close`` from another thread ends the reading without an error."""

    def __init__(self, connection: socket.socket, on_silence: Callable[[], object] = lambda: None) -> None:
        self.connection = connection
        self._reader = io.BufferedReader(_Receiver(connection, on_silence), _PIECE)
        self._is_closed = False
        self.status = int(self._line().split()[1])
        fields = (line.decode("latin-1").partition(":") for line in iter(self._line, b""))
        self.headers = {name.lower(): value.strip() for name, _, value in fields}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._is_closed = True
        with contextlib.suppress(OSError):  # it is closed already
            self.connection.shutdown(socket.SHUT_RDWR)
        self._reader.close()
        self.connection.close()

    def pieces(self) -> Iterator[bytes]:
        """Yield the body as it arrives."""
        try:
            if self.headers.get("transfer-encoding") == "chunked":
                while size := int(self._line(), 16):
                    yield from self._exactly(size)
                    self._line()
            elif "content-length" in self.headers:
                yield from self._exactly(int(self.headers["content-length"]))
            else:
                yield from iter(self._reader.read1, b"")
        except (OSError, ValueError) as error:
            if not self._is_closed:
                raise NoEngineError(error) from error

    def documents(self) -> Iterator[Any]:
        """Yield each line as JSON: events, statistics or progress."""
        rest = b""
        for piece in self.pieces():
            *lines, rest = (rest + piece).split(b"\n")
            yield from map(orjson.loads, lines)

    def frames(self) -> Iterator[list[tuple[int, bytes]]]:
        """Yield a process's output as it arrives, in batches of (``STDOUT`` or ``STDERR``, data)."""
        if "multiplexed" not in self.headers.get("content-type", ""):
            yield from ([(STDOUT, piece)] for piece in self.pieces())
            return
        data = b""
        for piece in self.pieces():
            data += piece
            batch = []
            offset = 0
            while (start := offset + _FRAME_HEADER.size) <= len(data):
                stream, size = _FRAME_HEADER.unpack_from(data, offset)
                if start + size > len(data):
                    break
                offset = start + size
                batch.append((stream, data[start:offset]))
            data = data[offset:]
            yield batch

    def json(self) -> Any:
        """Read the whole body and close. An empty one is None."""
        with self:
            body = b"".join(self.pieces())
        return orjson.loads(body) if body else None

    def _line(self) -> bytes:
        if not (line := self._reader.readline(_PIECE)):
            raise ConnectionError("it has closed the connection")
        return line.rstrip()

    def _exactly(self, size: int) -> Iterator[bytes]:
        while size:
            if not (piece := self._reader.read1(min(size, _PIECE))):
                raise ConnectionError("it has closed the connection")
            size -= len(piece)
            yield piece


class Engine:
    """The engine at a socket. A ``body`` is a JSON document, or a tar archive as bytes or as an open file."""

    def __init__(self, path: Path) -> None:
        self.socket = path

    def get(self, path: str, params: Params = None) -> Any:
        return self.stream("GET", path, params, timeout_seconds=_READ_SECONDS).json()

    def post(self, path: str, params: Params = None, body: Any = None) -> Any:
        return self.stream("POST", path, params, body).json()

    def put(self, path: str, params: Params = None, body: Any = None) -> Any:
        return self.stream("PUT", path, params, body).json()

    def delete(self, path: str, params: Params = None) -> Any:
        return self.stream("DELETE", path, params).json()

    def hijack(self, path: str, params: Params = None, body: Any = None) -> Stream:
        """Attach to a process. Its input goes to the stream's ``connection``."""
        return self.stream("POST", path, params, body, headers={"Connection": "Upgrade", "Upgrade": "tcp"})

    def stream(
        self,
        method: str,
        path: str,
        params: Params = None,
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
        timeout_seconds: float | None = None,
    ) -> Stream:
        """Return once the reply's head is there: a ``wait`` or ``events`` misses nothing from then on."""
        if method not in ("GET", "HEAD"):
            sys.audit("sextant.engine.change", method, path)  # for the fork server's guards
        fields = {"Host": "docker", "Connection": "close", **(headers or {})}
        with contextlib.ExitStack() as on_failure:
            connection = on_failure.enter_context(socket.socket(socket.AF_UNIX))
            try:
                self._connect(connection)
                connection.settimeout(timeout_seconds or _SEND_SECONDS)
                with contextlib.suppress(ConnectionError):  # the reply says why it has not read the body
                    _send(connection, f"{method} /v1.45{quote(path)}?{_query(params)}", fields, body)
                connection.settimeout(timeout_seconds)
                reply = on_failure.enter_context(Stream(connection, self._ping))
            except OSError as error:
                raise NoEngineError(error) from error
            if reply.status >= 400:
                text = b"" if method == "HEAD" else b"".join(reply.pieces())
                message = orjson.loads(text)["message"] if text.startswith(b"{") else text.decode(errors="replace")
                raise EngineError(reply.status, message.strip() or f"status {reply.status}")
            on_failure.pop_all()
        return reply

    def _ping(self) -> None:
        self.stream("HEAD", "/_ping", timeout_seconds=_READ_SECONDS).close()

    def _connect(self, connection: socket.socket) -> None:
        """Connect through a descriptor, as the data directory's path may be too long for a socket's address."""
        descriptor = os.open(self.socket, os.O_PATH)
        try:
            connection.connect(f"/proc/self/fd/{descriptor}")
        finally:
            os.close(descriptor)


def _query(params: Params) -> str:
    given = {name: value for name, value in (params or {}).items() if value is not None}
    documents = {name: orjson.dumps(value) for name, value in given.items() if isinstance(value, dict)}
    return urlencode(given | documents, doseq=True, errors="surrogateescape")


def _send(connection: socket.socket, request: str, fields: dict[str, str], body: Any) -> None:
    file: IO[bytes] | None = body if hasattr(body, "read") else None
    data = body if isinstance(body, bytes) else b""
    if isinstance(body, dict):
        try:
            data = orjson.dumps(body)
        except orjson.JSONEncodeError as error:
            raise EngineError(0, f"an argument or a variable cannot be sent to the engine: {error}") from error
    fields["Content-Type"] = "application/json" if isinstance(body, dict | None) else "application/x-tar"
    fields |= {"Transfer-Encoding": "chunked"} if file else {"Content-Length": str(len(data))}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    connection.sendall(f"{request} HTTP/1.1\r\n{head}\r\n".encode() + data)
    if file:
        while piece := file.read(_PIECE):
            connection.sendall(b"%x\r\n%b\r\n" % (len(piece), piece))
        connection.sendall(b"0\r\n\r\n")
