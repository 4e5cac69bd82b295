"""Exec: running additional processes in a container."""

import asyncio
import contextlib
import fcntl
import logging
import os
import secrets
import signal
import socket
import struct
import termios
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.files.scratch import memory_directory
from sextant._systems.containers.runtime.crun.handler import Crun
from sextant._systems.containers.runtime.errors import (
    DeadlineExceededError,
    FailedPreconditionError,
    InvalidArgumentError,
)
from sextant._systems.containers.runtime.keep_id.namespace import entering
from sextant._systems.containers.runtime.pods.containers import ContainerService
from sextant._systems.containers.runtime.pods.state import RUNNING, Container, State
from sextant._systems.containers.runtime.spec.users import resolve_user
from sextant._systems.containers.runtime.system.descriptors import Descriptor
from sextant._systems.containers.runtime.tasks.monitor_link import MonitorConnection, MonitorGoneError
from sextant._systems.containers.runtime.tasks.runc import Runc, runtime_error

MAX_OUTPUT_BYTES = 16 << 20
_DRAIN_SECONDS = 2.0
_ORPHAN_SECONDS = 60.0
"""How long the children of a killed process can still write. Without a limit, hanging probes would leak pipes."""

_logger = logging.getLogger("sextant.runtime")


@dataclass(frozen=True, slots=True)
class ExecOverrides:
    """How an exec process differs from the container's own, as with ``docker exec``. The CRI cannot ask for that."""

    user: str = ""
    cwd: str = ""
    env: tuple[str, ...] = ()
    fields: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """These replace the fields of the OCI process."""

    def apply(self, spec: dict[str, Any]) -> None:
        process = spec["process"]
        process.update(self.fields)
        if self.user:
            user = resolve_user(Path(spec["root"]["path"]), image_user=self.user)
            process["user"] = {"uid": user.uid, "gid": user.gid, "additionalGids": list(user.groups)}
        process["cwd"] = self.cwd or process["cwd"]
        process["env"] = list({line.partition("=")[0]: line for line in (*process["env"], *self.env)}.values())


@dataclass(slots=True)
class Exec:
    """An exec process and the runtime's ends of its stdio. With a TTY, ``stdin`` and ``stdout`` are the same.

    Without ``talk`` it is the container's own process, whose streams are direct.
    """

    id: str
    container: Container
    talk: MonitorConnection | None
    stdin: Descriptor | None
    stdout: Descriptor
    stderr: Descriptor | None
    tty: bool
    pid: int = 0

    async def wait(self) -> int:
        """Wait for the exec process and return its exit code; 137 if the pod monitor died."""
        if self.talk is None:
            await self.container.exited.wait()
            return self.container.exit_code
        reply = await self.talk.line()
        return 137 if reply is None else int(reply["exitCode"])

    def resize(self, height: int, width: int) -> None:
        if self.tty and self.stdout.number >= 0:
            fcntl.ioctl(self.stdout.number, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))

    def close_stdin(self) -> None:
        if self.stdin and not self.tty:
            self.stdin.close()

    def close(self) -> None:
        for stream in (self.stdin, self.stdout, self.stderr):
            if stream:
                stream.close()
        if self.talk:
            self.talk.close()


class ExecService:
    """Starts processes through ``runc exec``, run by the pod's monitor."""

    def __init__(self, state: State, containers: ContainerService, runc: Runc, clock: Clock) -> None:
        self._state = state
        self._containers = containers
        del runc  # each container has its own handler
        self._clock = clock
        self._orphan_readers = TaskSet(lambda error: _logger.warning("cannot read an exec's output: %s", error))

    def take_direct_streams(self, container: Container) -> Exec | None:
        """Return the container's own process if its stdio waits for a client."""
        streams = self._containers.direct_streams.get(container.id)
        if not streams or not streams.ends:
            return None
        ends = self._containers.direct_streams.pop(container.id).ends
        if container.config.get("tty"):
            return Exec(container.id, container, None, ends[0], ends[0], None, tty=True)
        return Exec(container.id, container, None, ends[0], ends[1], ends[2], tty=False)

    async def start(
        self,
        container: Container,
        command: list[str],
        *,
        tty: bool = False,
        stdin: bool = False,
        overrides: ExecOverrides | None = None,
    ) -> Exec:
        if container.state != RUNNING:
            raise FailedPreconditionError(f"container {container.id!r} is in {container.state} state")
        if not command:
            raise InvalidArgumentError("exec command is empty")
        # a socket's path may have 107 bytes only: not below the data directory
        with memory_directory("sextant-") as directory:
            scratch = Path(directory)
            process = self._process(container, command, overrides, tty=tty)
            (scratch / "process.json").write_bytes(orjson.dumps(process))
            if tty:
                return await self._start_on_terminal(container, scratch)
            return await self._start_on_pipes(container, scratch, stdin=stdin)

    def _process(
        self, container: Container, command: list[str], overrides: ExecOverrides | None, *, tty: bool
    ) -> dict[str, Any]:
        spec = orjson.loads((self._state.directory(container) / "config.json").read_bytes())
        if overrides:
            overrides.apply(spec)
        process: dict[str, Any] = spec["process"]
        process.update(args=command, terminal=tty)
        if tty and not any(line.startswith("TERM=") for line in process["env"]):
            process["env"].append("TERM=xterm")
        return process

    async def _start_on_pipes(self, container: Container, scratch: Path, *, stdin: bool) -> Exec:
        inner = os.pipe() if stdin else (os.open(os.devnull, os.O_RDONLY), -1)
        out, err = os.pipe(), os.pipe()
        theirs = [inner[0], out[1], err[1]]
        ours = [Descriptor(number) for number in (inner[1], out[0], err[0]) if number >= 0]
        try:
            talk, key, pid = await self._launch(container, scratch, theirs, None)
        except BaseException:
            for stream in ours:
                stream.close()
            raise
        finally:
            for number in theirs:
                os.close(number)
        return Exec(key, container, talk, ours[0] if stdin else None, ours[-2], ours[-1], tty=False, pid=pid)

    async def _start_on_terminal(self, container: Container, scratch: Path) -> Exec:
        console = scratch / "console"
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
            listener.bind(str(console))
            listener.listen(1)
            listener.setblocking(False)
            talk, key, pid = await self._launch(container, scratch, [], console)
            loop = asyncio.get_running_loop()
            connection, _ = await loop.sock_accept(listener)
        with connection:
            connection.setblocking(True)
            fds = (await asyncio.to_thread(socket.recv_fds, connection, 4096, 1))[1]
        terminal = Descriptor(fds[0])
        return Exec(key, container, talk, terminal, terminal, None, tty=True, pid=pid)

    async def _launch(
        self, container: Container, scratch: Path, fds: list[int], console: Path | None
    ) -> tuple[MonitorConnection, str, int]:
        key = f"exec-{secrets.token_hex(8)}"
        log = scratch / "runc.log"
        handler = self._containers.handler(container)
        crun = handler.binary if isinstance(handler, Crun) else None  # a monitor of an earlier release ignores it
        argv = handler.exec_argv(container.id, scratch / "process.json", scratch / "pid", log, console)
        argv = [*entering(self._state.directory(container), container.pid), *argv]
        talk = await self._containers.link(container).open(
            "exec", fds, id=key, argv=argv, pidFile=str(scratch / "pid"), crun=crun
        )
        try:
            pid = await _require_started(talk, log)
        except BaseException:
            talk.close()
            raise
        return talk, key, pid

    async def run(self, container: Container, command: list[str], timeout_seconds: float) -> tuple[bytes, bytes, int]:
        """Run a command in a container to completion (ExecSync); return stdout, stderr and the exit code.

        Raises:
            DeadlineExceededError: ``timeout_seconds`` passed (0 means no timeout); the process has been killed.

        """
        process = await self.start(container, command)
        assert process.stderr is not None
        readers = asyncio.create_task(_collect(process.stdout)), asyncio.create_task(_collect(process.stderr))
        try:
            async with asyncio.timeout(timeout_seconds or None):
                code = await process.wait()
                await self._drain(process, readers)
        except TimeoutError as problem:
            await self.kill(process)
            raise DeadlineExceededError(
                f"failed to exec in container: timeout {timeout_seconds:g}s exceeded: context deadline exceeded"
            ) from problem
        except BaseException:
            await self.kill(process)
            raise
        finally:
            if all(reader.done() for reader in readers):
                process.close()
            else:
                self._orphan_readers.spawn(self._outlast_orphans(process, readers), name=process.id)
        return readers[0].result(), readers[1].result(), code

    async def _outlast_orphans(self, process: Exec, readers: Sequence[asyncio.Task[bytes]]) -> None:
        """Keep a killed process's pipes open, as containerd does, so that its children get no SIGPIPE.

        The container's first process inherits them, and PostgreSQL takes a child's death by a signal for a crash.
        """
        with contextlib.closing(process), contextlib.suppress(TimeoutError):
            for reader in readers:
                reader.cancel()
            await asyncio.wait(readers)
            async with timeout(self._clock, _ORPHAN_SECONDS):
                await self.discard_output(process)

    async def discard_output(self, process: Exec) -> None:
        """Let a process run to its end without a client."""
        try:
            await asyncio.gather(*(_discard(stream) for stream in (process.stdout, process.stderr) if stream))
        finally:
            process.close()

    async def _drain(self, process: Exec, readers: Sequence[asyncio.Task[bytes]]) -> None:
        """Let the readers of an exec's stdout and stderr finish, closing the pipes after a short wait.

        A background process could otherwise delay EOF forever.
        """
        _, pending = await asyncio.wait(readers, timeout=_DRAIN_SECONDS)
        if pending:
            process.stdout.close()
            assert process.stderr is not None
            process.stderr.close()
            await asyncio.wait(pending)

    async def kill(self, process: Exec) -> None:
        with contextlib.suppress(MonitorGoneError):
            await self._containers.link(process.container).request("signal", id=process.id, signal=int(signal.SIGKILL))


async def _require_started(talk: MonitorConnection, log: Path) -> int:
    """Return the pid of the started process."""
    reply = await talk.line()
    if reply is None or "error" in reply:
        raise runtime_error("exec", log, "" if reply is None else str(reply["error"]))
    return int(reply["pid"])


async def _discard(stream: Descriptor) -> None:
    while await stream.read():
        pass


async def _collect(stream: Descriptor) -> bytes:
    """Read to EOF, discarding output beyond the limit so that the process does not block."""
    pieces: list[bytes] = []
    size = 0
    while piece := await stream.read():
        if size < MAX_OUTPUT_BYTES:
            pieces.append(piece[: MAX_OUTPUT_BYTES - size])
            size += len(pieces[-1])
    return b"".join(pieces)
