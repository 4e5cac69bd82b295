"""The supervisor of ``sextant up``: one child process per part, started in order, restarted when they die.

Promises: a child that ends unasked is started again with back-off; stop ends children in reverse order within a deadline.
Does not: touch containers; they belong to their monitors and outlive both children and supervisor until ``sextant down``.
"""

import asyncio
import logging
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from sextant.cluster.supervision.notification import ReadySocket
from sextant.cluster.supervision.process_status import PartState, Phase, last_lines, save_states
from sextant.foundation.backoff import Backoff
from sextant.foundation.clock import Clock

logger = logging.getLogger("sextant.supervisor")

HEALTHY_SECONDS = 30.0
STOP_SECONDS = 20.0


@dataclass(slots=True)
class Part:
    """One child process.

    ``ready``, given the Unix time of the start, returns once it serves, however long that takes; without it the process
    says so itself.
    """

    name: str
    arguments: Sequence[str]
    log_file: Path
    ready: Callable[[float], Awaitable[None]] | None = None
    process: asyncio.subprocess.Process | None = field(default=None)
    log_offset: int = 0
    default_environment: dict[str, str] = field(default_factory=dict)
    _channel: ReadySocket | None = field(default=None)

    async def spawn(self) -> asyncio.subprocess.Process:
        environment = self.default_environment | dict(os.environ)
        if self.ready is None:
            self._close_channel()
            self._channel = ReadySocket()
            environment["NOTIFY_SOCKET"] = self._channel.address
        with self.log_file.open("ab") as log:
            self.log_offset = log.tell()
            self.process = await asyncio.create_subprocess_exec(
                sys.executable,
                "-P",  # a file such as operator.py in the working directory must not replace a module
                "-m",
                "sextant",
                *self.arguments,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
            )
        return self.process

    async def wait_ready(self, since: float) -> None:
        """Return when the process serves that was spawned last."""
        if self.ready is not None:
            await self.ready(since)
        elif self._channel is not None:
            await self._channel.ready()

    def _close_channel(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None

    def why_ended(self, code: int) -> str:
        """The signal that killed it, else the last line of this run's log: the reason as far as it could say."""
        if code < 0:
            return f"was ended by signal {signal.Signals(-code).name}"
        return f"ended with code {code}: {''.join(last_lines(self.log_file, 1, self.log_offset))}"

    async def stop(self) -> None:
        """SIGTERM, then SIGKILL after the deadline."""
        await self._end()
        self._close_channel()

    async def _end(self) -> None:
        if self.process is None or self.process.returncode is not None:
            return
        self.process.terminate()
        try:
            async with asyncio.timeout(STOP_SECONDS):
                await self.process.wait()
        except TimeoutError:
            logger.warning("%s did not stop within %.0f s and is killed", self.name, STOP_SECONDS)
            self.process.kill()
            await self.process.wait()


class Supervisor:
    """Keeps parts running until a signal or ``request_stop``; ``state_file`` always says how they are."""

    def __init__(self, parts: Sequence[Part], clock: Clock, state_file: Path) -> None:
        self._parts = parts
        self._clock = clock
        self._state_file = state_file
        self._states = {part.name: PartState(part.name, log_file=str(part.log_file)) for part in parts}
        self._stop = asyncio.Event()
        self._served = {part.name: asyncio.Event() for part in parts}

    def request_stop(self) -> None:
        self._stop.set()

    async def run(self, on_ready: Callable[[], None]) -> None:
        """Start every part in order, call ``on_ready``, watch until told to stop, then stop in reverse order."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, self.request_stop)
        try:
            async with asyncio.TaskGroup() as group:
                watchers: list[asyncio.Task[None]] = []
                starter = group.create_task(self._start_in_order(group, watchers, on_ready))
                await self._stop.wait()
                starter.cancel()
                for watcher in watchers:
                    watcher.cancel()
        finally:
            for part in reversed(self._parts):
                await part.stop()
                self._note(part, phase=Phase.STOPPED, pid=0)

    async def _start_in_order(
        self, group: asyncio.TaskGroup, watchers: list[asyncio.Task[None]], on_ready: Callable[[], None]
    ) -> None:
        for part in self._parts:
            watchers.append(group.create_task(self._keep_running(group, part), name=part.name))
            await self._served[part.name].wait()
        on_ready()

    async def _keep_running(self, group: asyncio.TaskGroup, part: Part) -> None:
        backoff = Backoff(initial=0.5, maximum=30.0)
        while True:
            started = self._clock.monotonic()
            process = await part.spawn()
            self._note(part, phase=Phase.STARTING, pid=process.pid)
            logger.info("%s runs as process %d", part.name, process.pid)
            readiness = group.create_task(self._note_readiness(part))
            try:
                code = await process.wait()
            finally:
                readiness.cancel()  # a part that has ended must not be noted as ready
            if self._clock.monotonic() - started > HEALTHY_SECONDS:
                backoff.reset()
            pause = backoff.next()
            self._note_end(part, code)
            reason = self._states[part.name].reason
            logger.warning("%s %s; it is started again in %.1f s", part.name, reason, pause)
            await self._clock.sleep(pause)

    async def _note_readiness(self, part: Part) -> None:
        await part.wait_ready(self._clock.now())
        self._note(part, phase=Phase.READY, failures=0, reason="")
        self._served[part.name].set()

    def _note_end(self, part: Part, code: int) -> None:
        state = self._states[part.name]
        counts = {"restarts": state.restarts + 1, "failures": state.failures + 1}
        self._note(part, phase=Phase.BACK_OFF, pid=0, reason=part.why_ended(code), **counts)

    def _note(self, part: Part, **changes: object) -> None:
        self._states[part.name] = replace(self._states[part.name], **changes)
        try:
            save_states(self._state_file, self._states.values())
        except OSError as error:  # a full disk: the parts may go on all the same
            logger.error("how the parts are cannot be noted: %s", error)  # noqa: TRY400 - the text says it all
