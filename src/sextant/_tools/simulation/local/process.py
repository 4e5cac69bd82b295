"""The process of a local container, and what the processes of one program have in common."""

import asyncio
import json
import os
import socket
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field

from sextant._shared.foundation.children.processes import Child, started
from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._systems.kubernetes.node.lifecycle.handlers import MAX_BODY_BYTES, InconclusiveError
from sextant._tools.simulation.local.access import ApiAccess
from sextant._tools.simulation.local.namespaces import READY, Plan
from sextant._tools.simulation.local.network import NAMESPACES_COMMAND
from sextant._tools.simulation.local.probes import HandlerRunner
from sextant._tools.simulation.local.programs import LocalProgram

_KEPT_LINES = 200
_MAX_LINE_BYTES = 1 << 20


@dataclass(slots=True, eq=False)
class ProgramState:
    """One ``--local`` flag in a running cluster."""

    program: LocalProgram
    access: ApiAccess
    processes: set[LocalProcess] = field(default_factory=set)
    has_run: bool = False
    obstacle: str = ""
    """Why one of its containers cannot start or become ready."""
    output: deque[str] = field(default_factory=lambda: deque(maxlen=_KEPT_LINES))
    on_exit: Callable[[LocalProcess, int], Awaitable[bool]] | None = None
    """Is given an exit code, and returns whether to start the process again at once, unknown to the kubelet."""


class LocalProcess:
    """A container's process. After ``start``, ``wait`` must be called."""

    def __init__(
        self, state: ProgramState, plan: Plan, handlers: HandlerRunner, log: Callable[[Sequence[str]], None]
    ) -> None:
        self.is_stopping = False
        self.is_restarting = False
        """While it is set, the kubelet's probes pass."""
        self._state, self._plan, self._handlers, self._log = state, plan, handlers, log
        self._stack = AsyncExitStack()
        self._commands: set[Child] = set()

    async def start(self) -> None:
        """Return once the program is executing, or raise OSError."""
        self.child, self._output = await self._stack.enter_async_context(_launched(self._plan))
        reapers = self._handlers.network.reapers
        reapers.add(self.child.reaper_pid)
        self._stack.callback(reapers.discard, self.child.reaper_pid)
        self._state.has_run = True
        self._state.processes.add(self)

    async def wait(self) -> int:
        """Return the container's exit code. Cancellation kills the process and its descendants."""
        state = self._state
        try:
            while True:
                code = await self._wait_once()
                if self.is_stopping or state.on_exit is None or not await state.on_exit(self, code):
                    return code
                await self.start()
        finally:
            state.processes.discard(self)

    async def run_handler(self, kind: str) -> str:
        """Carry out a probe or hook, such as ``readinessProbe``: see ``HandlerRunner.run``."""
        return await self._handlers.run(kind, self._execute)

    async def _wait_once(self) -> int:
        async with self._stack:
            try:
                await self._copy_output(self._output)
                return await self.child.wait()
            finally:
                for command in self._commands:  # they end with their container
                    command.kill()

    async def _execute(self, argv: Sequence[str]) -> str:
        if self.child.returncode is not None:
            return "the container is not running"
        plan = self._plan._replace(argv=list(argv), container=self.child.pid)
        async with AsyncExitStack() as stack:
            try:
                command, reader = await stack.enter_async_context(_launched(plan))
            except OSError as error:
                raise InconclusiveError(f"the command was not started: {error}") from error
            self._commands.add(command)
            stack.callback(self._commands.discard, command)
            output = b""
            while piece := await reader.read(65536):
                output = (output + piece)[:MAX_BODY_BYTES]
            code = await command.wait()
        if not code:
            return ""
        return output.decode(errors="replace").strip() or f"command exited with code {code}"

    async def _copy_output(self, reader: asyncio.StreamReader) -> None:
        splitter = LineSplitter()
        while piece := await reader.read(65536):
            self._write(splitter.feed(piece))
            if len(splitter.rest) > _MAX_LINE_BYTES:
                self._write(splitter.feed(b"\n"))
        if splitter.rest:
            self._write(splitter.feed(b"\n"))

    def _write(self, raw: Sequence[bytes]) -> None:
        lines = [line.decode(errors="replace") for line in raw]
        self._state.output.extend(lines)
        self._log(lines)


@asynccontextmanager
async def _launched(plan: Plan) -> AsyncIterator[tuple[Child, asyncio.StreamReader]]:
    """Yield a process that is executing the plan's program, and its output. Raise OSError if it does not get there."""
    loop, output = asyncio.get_running_loop(), asyncio.StreamReader()
    readable, writable = os.pipe()
    ours, theirs = socket.socketpair()
    async with AsyncExitStack() as stack:
        stack.enter_context(ours)
        with os.fdopen(writable, "wb") as sink, theirs, _carrier_of(theirs) as carrier:
            transport, _ = await loop.connect_read_pipe(
                lambda: asyncio.StreamReaderProtocol(output), os.fdopen(readable, "rb")
            )
            stack.callback(transport.close)
            launcher = started([*NAMESPACES_COMMAND, "run"], {}, sink, stdin=carrier.fileno())
            child = await stack.enter_async_context(launcher)
        ours.settimeout(0)
        await loop.sock_sendall(ours, json.dumps(plan).encode() + b"\n")
        if failure := await loop.sock_recv(ours, 4096):
            raise OSError(failure.decode(errors="replace"))
        yield child, output


def _carrier_of(channel: socket.socket) -> socket.socket:
    """Return a socket from which ``channel`` can be received. If it were inherited, the reaper would keep it open."""
    sender, carrier = socket.socketpair()
    with sender:
        socket.send_fds(sender, [READY], [channel.fileno()])
    return carrier
