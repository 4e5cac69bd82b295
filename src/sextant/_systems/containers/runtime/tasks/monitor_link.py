"""The runtime daemon's client for starting and calling pod monitors (shims)."""

import asyncio
import os
import signal
import socket
import struct
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.linux.processes import is_stopped
from sextant._systems.containers.runtime.errors import InternalError, UnavailableError
from sextant._systems.containers.runtime.system.descriptors import Descriptor

_MAIN = Path(__file__).parents[1] / "monitor" / "main.py"


class MonitorGoneError(UnavailableError):
    """The pod monitor is unreachable: it has died or was shut down."""


class MonitorLauncher:
    """A fork server that starts the pod monitors for directories below ``parent``. It exits with this process."""

    def __init__(self, parent: Path) -> None:
        self._parent = parent
        self._lock = asyncio.Lock()
        self._running: tuple[asyncio.subprocess.Process, socket.socket] | None = None

    async def start(self, directory: Path, config: dict[str, Any]) -> int:
        """Fork a pod monitor for ``directory``, and return its pid once it is serving."""
        (directory / "monitor.json").write_bytes(orjson.dumps(config))
        reader, writer = os.pipe()
        answer = Descriptor(reader)
        try:
            try:
                socket.send_fds(await self._requests(), [os.fsencode(directory)], [writer])
            finally:
                os.close(writer)
            text = (await answer.read()).decode(errors="replace")
        finally:
            answer.close()
        if not text.isdigit():
            raise InternalError(f"pod monitor: {text or 'it died at once'}")
        return int(text)

    async def _requests(self) -> socket.socket:
        async with self._lock:
            if self._running is None or self._running[0].returncode is not None:
                await self.close()
                ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
                with theirs:
                    argv = (sys.executable, "-I", "-E", "-S", str(_MAIN), "--launcher", str(self._parent))
                    # runc would take the service manager's socket for one that the container is to report to
                    env = {key: value for key, value in os.environ.items() if key != "NOTIFY_SOCKET"}
                    process = await asyncio.create_subprocess_exec(
                        *argv, stdin=theirs.fileno(), stdout=asyncio.subprocess.DEVNULL, env=env, start_new_session=True
                    )
                self._running = process, ours
            if is_stopped(self._running[0].pid):
                self._running[0].send_signal(signal.SIGCONT)
            return self._running[1]

    async def close(self) -> None:
        if self._running is not None:
            (process, requests), self._running = self._running, None
            requests.close()
            await process.wait()


def running_monitors(parent: Path) -> Iterator[tuple[int, Path]]:
    """Find the monitors and pause processes of the directories below ``parent``.

    A standalone monitor is recognised by its command line, a forked one by its process name.
    """
    parents = (parent, parent.resolve())
    for process in Path("/proc").glob("[0-9]*"):
        try:
            words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
            if len(words) < 7 or not words[4].endswith("runtime/monitor/main.py"):
                continue
            name = (process / "comm").read_text().strip()
        except OSError:
            continue  # it has just ended
        if Path(words[5]).parent in parents:
            yield int(process.name), Path(words[5])
        elif Path(words[6]) in parents and name.startswith("pod"):
            yield int(process.name), next(parent.glob(f"{name[3:]}*"), parent / name)


class MonitorLink:
    """A client for one pod monitor. Each request uses a new connection."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    async def request(self, operation: str, fds: Sequence[int] = (), **fields: Any) -> dict[str, Any]:
        """Send ``operation`` to the pod monitor, with the keyword arguments as its fields, and return the single reply.

        Raises:
            MonitorGoneError: the monitor is not running.

        """
        talk = await self.open(operation, fds, **fields)
        try:
            reply = await talk.line()
        finally:
            talk.close()
        if reply is None:
            raise MonitorGoneError(f"pod monitor in {self._directory} closed the connection")
        return reply

    async def open(self, operation: str, fds: Sequence[int] = (), **fields: Any) -> MonitorConnection:
        """Send a request with the file descriptors ``fds``; return the connection for its replies or frames."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        connection.setblocking(False)
        try:
            directory = os.open(self._directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                # through the descriptor: a socket's path may have 107 bytes only
                connection.connect(f"/proc/self/fd/{directory}/monitor.sock")
            finally:
                os.close(directory)
            talk = MonitorConnection(connection)
            await talk.send(orjson.dumps({"op": operation, **fields}) + b"\n", fds)
        except BlockingIOError as problem:
            connection.close()
            raise MonitorGoneError(f"pod monitor in {self._directory} accepts no connection") from problem
        except OSError as problem:
            connection.close()
            raise MonitorGoneError(f"pod monitor in {self._directory} does not answer: {problem.strerror}") from problem
        return talk


class MonitorConnection:
    """One open connection to a monitor."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._inbox = b""

    async def send(self, data: bytes, fds: Sequence[int] = ()) -> None:
        if fds:
            sent = socket.send_fds(self._socket, [data], list(fds))
            data = data[sent:]
        if data:
            await asyncio.get_running_loop().sock_sendall(self._socket, data)

    async def line(self) -> dict[str, Any] | None:
        """Read the pod monitor's next JSON reply; None at EOF."""
        while b"\n" not in self._inbox:
            if not await self._fill():
                return None
        line, _, self._inbox = self._inbox.partition(b"\n")
        document: dict[str, Any] = orjson.loads(line)
        return document

    async def lines(self) -> AsyncIterator[dict[str, Any]]:
        while (document := await self.line()) is not None:
            yield document

    async def frame(self) -> tuple[int, bytes] | None:
        """Read the next attach frame as (stream number, data); None at EOF."""
        while len(self._inbox) < 5 or len(self._inbox) < 5 + struct.unpack_from(">BI", self._inbox)[1]:
            if not await self._fill():
                return None
        stream, size = struct.unpack_from(">BI", self._inbox)
        data, self._inbox = self._inbox[5 : 5 + size], self._inbox[5 + size :]
        return stream, data

    async def send_frame(self, stream: int, data: bytes) -> None:
        await self.send(struct.pack(">BI", stream, len(data)) + data)

    def close(self) -> None:
        self._socket.close()

    async def _fill(self) -> bool:
        try:
            data = await asyncio.get_running_loop().sock_recv(self._socket, 65536)
        except ConnectionResetError:
            data = b""
        self._inbox += data
        return bool(data)
