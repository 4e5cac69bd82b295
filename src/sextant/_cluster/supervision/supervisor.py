"""The supervisor of ``sextant up``: one child process per system, started in order and restarted on exit.

A child that exits unexpectedly is restarted with back-off. Children are stopped in reverse order within a deadline.
Containers are not affected: they belong to their pod monitors and keep running until ``sextant down``.
"""

import asyncio
import contextlib
import logging
import os
import signal
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from msgspec.structs import replace

from sextant._cluster.sdnotify import DUMP_SIGNAL
from sextant._cluster.supervision.forking import ForkedProcess, own_command
from sextant._cluster.supervision.notification import ReadySocket
from sextant._cluster.supervision.prefork import Spare
from sextant._cluster.supervision.process_status import HOPELESS_FAILURES, Phase, ProcessState, last_lines, save_states
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.linux.processes import cpu_seconds, is_stopped, set_oom_score_adj

logger = logging.getLogger("sextant.supervisor")

HEALTHY_SECONDS = 30.0
STOP_SECONDS = 20.0
WATCHDOG_SECONDS = 60.0
START_SECONDS = 600.0
STALL_SECONDS, STALL_CPU_SECONDS = 60.0, 0.5
"""A start has stalled if it has used less than that processor time in that period."""
_WATCHDOG_LOOKS = _STALL_LOOKS = 12
_DUMP_SECONDS = 1.0
_SAVE_SECONDS = 5.0
_HOLD_POLL_SECONDS = 1.0


@dataclass(slots=True)
class ProcessSpec:
    """The specification of a supervised child process.

    ``ready`` takes the Unix start time and returns once the process serves. Without it, the process reports readiness
    through sd_notify.
    """

    name: str
    arguments: Sequence[str]
    log_file: Path
    ready: Callable[[float], Awaitable[None]] | None = None
    process: asyncio.subprocess.Process | ForkedProcess | None = field(default=None)
    log_offset: int = 0
    default_environment: dict[str, str] = field(default_factory=dict)
    _channel: ReadySocket | None = field(default=None)
    oom_score_adj: int | None = None
    watchdog_seconds: float = WATCHDOG_SECONDS
    has_hung: bool = False
    environment: dict[str, str] = field(default_factory=dict)
    """Environment variables for the child. Unlike ``default_environment``, they override inherited ones."""
    is_prerequisite: bool = True
    """Whether the processes after this one start only once it is ready."""
    start_seconds: float = START_SECONDS
    """The start timeout. It doubles whenever it is exceeded, so that a start that is only slow succeeds in the end."""
    _has_served: bool = False
    _hang: str = ""
    also_notifies: bool = False
    """Whether the process is ready only after both ``ready`` and its sd_notify message."""
    is_essential: bool = True
    """Whether the cluster is not ready without it. Nothing waits for another process that keeps ending, or hangs."""
    stall_seconds: float = STALL_SECONDS
    launcher: Sequence[str] = ()
    """A command that executes the process in another network namespace, which ``in_network`` enters too."""
    in_network: Callable[[], contextlib.AbstractContextManager[None]] = contextlib.nullcontext
    hold_file: Path | None = None
    """While this file exists, the process is kept stopped and the cluster does without it."""
    spare: Spare | None = None
    """A pre-forked process for the first start."""
    probe: Callable[[], Awaitable[bool]] | None = None
    """Asks a Go program, which sends no watchdog pings, whether it is alive. Each yes counts as a ping."""
    longest_wait_seconds: float | None = None
    """After this time the process starts although its prerequisites are not ready."""

    def is_held(self) -> bool:
        return self.hold_file is not None and self.hold_file.exists()

    async def spawn(self) -> asyncio.subprocess.Process | ForkedProcess:
        environment = self.default_environment | dict(os.environ) | self.environment
        self._close_channel()
        with self.in_network():  # an abstract socket belongs to one network namespace
            self._channel, self.has_hung, self._has_served = ReadySocket(), False, False
        environment |= {"NOTIFY_SOCKET": self._channel.address, "WATCHDOG_USEC": str(int(self.watchdog_seconds * 1e6))}
        with self.log_file.open("ab") as log:
            self.log_offset = log.tell()
            spare, self.spare = self.spare, None
            forked = await spare.start(self.arguments, environment) if spare else None
            self.process = forked or await asyncio.create_subprocess_exec(
                *self.launcher,
                *own_command(),
                *self.arguments,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
            )
        if self.oom_score_adj is not None:
            set_oom_score_adj(self.process.pid, self.oom_score_adj)
        return self.process

    async def kill_when_hung(self, clock: Clock) -> None:
        """Kill the process, after making it dump its stacks, if it hangs.

        It hangs if its watchdog pings stop for ``watchdog_seconds``, or if it neither pings nor is ready within
        ``start_seconds``. This counts checks rather than elapsed time, so suspending the machine does not kill it.
        """
        process, channel = self.process, self._channel
        assert process is not None
        assert channel is not None
        pings = missed = looks = 0
        interval = self.watchdog_seconds / _WATCHDOG_LOOKS
        self._hang = f"did not answer for {self.watchdog_seconds:.0f} s"
        while missed < _WATCHDOG_LOOKS:
            await clock.sleep(interval)
            looks += 1
            if not (channel.pings or self._has_served) and looks * interval >= self.start_seconds:
                self._hang = f"did not start within {self.start_seconds:.0f} s"
                self.start_seconds *= 2
                break
            is_silent = channel.pings == pings and (pings > 0 or is_stopped(process.pid))
            pings, missed = channel.pings, missed + 1 if is_silent else 0
        self.has_hung = True
        with contextlib.suppress(ProcessLookupError):
            process.send_signal(signal.SIGQUIT if self.probe else DUMP_SIGNAL)
            process.send_signal(signal.SIGCONT)
            await clock.sleep(_DUMP_SECONDS)
            process.kill()

    async def keep_probing(self, clock: Clock) -> None:
        channel = self._channel
        if self.probe is None or channel is None:
            return
        async for attempt in every(self.watchdog_seconds / _WATCHDOG_LOOKS, "probe of a system", clock, logger):
            with attempt:
                if self._has_served and await self.probe():
                    channel.pings += 1

    async def stop_when_held(self, clock: Clock) -> None:
        if self.hold_file is None:
            return
        while not self.is_held():
            await clock.sleep(_HOLD_POLL_SECONDS)
        await self._end()

    async def wait_stalled(self, clock: Clock) -> None:
        """Return once the process has been all but idle for ``stall_seconds``. A slow start is not: it works."""
        assert self.process is not None
        pid = self.process.pid
        used = deque([cpu_seconds(pid)], maxlen=_STALL_LOOKS + 1)
        while len(used) <= _STALL_LOOKS or used[-1] - used[0] >= STALL_CPU_SECONDS:
            await clock.sleep(self.stall_seconds / _STALL_LOOKS)
            used.append(cpu_seconds(pid))

    async def wait_ready(self, since: float) -> None:
        """Wait until the supervised process, last started at the Unix time ``since``, is ready."""
        if self._channel is not None and (self.ready is None or self.also_notifies):
            await self._channel.ready()
        if self.ready is not None:
            await self.ready(since)
        self._has_served = True

    def _close_channel(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None

    def why_ended(self, code: int) -> str:
        """Describe why the process exited with the return code ``code``: a hang, a signal, or its last log line."""
        if self.has_hung:
            return f"{self._hang} and was killed; its stacks are in {self.log_file}"
        if code < 0:
            names = {known.value: known.name for known in signal.Signals}  # real-time signals have none
            return f"was ended by signal {names.get(-code, -code)}"
        return f"ended with code {code}: {''.join(last_lines(self.log_file, 1, self.log_offset))}"

    async def stop(self) -> None:
        """Stop the process with SIGTERM, followed by SIGKILL after the deadline."""
        await self._end()
        self._close_channel()
        spare, self.spare = self.spare, None
        if spare:
            await spare.discard()

    async def _end(self) -> None:
        if self.process is None or self.process.returncode is not None:
            return
        self.process.terminate()
        if is_stopped(self.process.pid):
            self.process.send_signal(signal.SIGCONT)
        try:
            async with asyncio.timeout(STOP_SECONDS):
                await self.process.wait()
        except TimeoutError:
            logger.warning("%s did not stop within %.0f s and is killed", self.name, STOP_SECONDS)
            self.process.kill()
            await self.process.wait()


class Supervisor:
    """Keeps the child processes running until a signal or ``request_stop``, and their states in ``state_file``."""

    def __init__(self, parts: Sequence[ProcessSpec], clock: Clock, state_file: Path) -> None:
        self._parts = parts
        self._clock = clock
        self._state_file = state_file
        self._states = {part.name: ProcessState(part.name, log_file=str(part.log_file)) for part in parts}
        self._is_saved = True
        self.is_paused = False
        self._stop = asyncio.Event()
        self._served = {part.name: asyncio.Event() for part in parts}

    def request_stop(self) -> None:
        self.is_paused = False
        self._stop.set()

    def request_pause(self) -> None:
        """Stop as ``request_stop`` does. Unless that is called too, ``is_paused`` tells the caller to start again."""
        self.is_paused = not self._stop.is_set()
        self._stop.set()

    async def run(self, on_ready: Callable[[], None]) -> None:
        """Start the child processes in order, call ``on_ready``, and supervise them until a stop is requested.

        Then stop them in reverse order.
        """
        loop = asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.add_signal_handler(number, self.request_stop)
        try:
            async with asyncio.TaskGroup() as group:
                watchers: list[asyncio.Task[None]] = []
                starter = group.create_task(self._start_in_order(group, watchers, on_ready))
                group.create_task(self._keep_state_file())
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
        started: set[str] = set()

        def start(part: ProcessSpec) -> None:
            if part.name not in started:
                started.add(part.name)
                watchers.append(group.create_task(self._keep_running(group, part), name=part.name))

        async def start_after(seconds: float, part: ProcessSpec) -> None:
            await self._clock.sleep(seconds)
            start(part)

        watchers.extend(
            group.create_task(start_after(part.longest_wait_seconds, part))
            for part in self._parts
            if part.longest_wait_seconds is not None
        )
        for part in self._parts:
            start(part)
            if part.is_prerequisite:
                await self._served[part.name].wait()
        for served in self._served.values():
            await served.wait()
        on_ready()

    async def _keep_running(self, group: asyncio.TaskGroup, part: ProcessSpec) -> None:
        backoff, short_runs = Backoff(initial=0.5, maximum=30.0), 0
        while True:
            await self._wait_while_held(part)
            started = self._clock.monotonic()
            try:
                process = await part.spawn()
            except OSError as error:  # no process id, memory or inode just now
                self._note(part, phase=Phase.BACK_OFF, pid=0, reason=f"could not be started: {error}")
                await self._clock.sleep(backoff.next())
                continue
            self._note(part, phase=Phase.STARTING, pid=process.pid)
            logger.info("%s runs as process %d", part.name, process.pid)
            readiness = group.create_task(self._note_readiness(part))
            watchdog = group.create_task(part.kill_when_hung(self._clock))
            hold = group.create_task(part.stop_when_held(self._clock))
            probing = group.create_task(part.keep_probing(self._clock))
            try:
                code = await process.wait()
            finally:
                probing.cancel()
                hold.cancel()
                watchdog.cancel()
                readiness.cancel()  # a part that has ended must not be noted as ready
            if part.is_held():
                continue
            short_runs += 1
            if self._clock.monotonic() - started > HEALTHY_SECONDS:
                short_runs = 0
                backoff.reset()
            pause = backoff.next()
            self._note_end(part, code, short_runs)
            reason = self._states[part.name].reason
            logger.warning("%s %s; it is started again in %.1f s", part.name, reason, pause)
            await self._clock.sleep(pause)

    async def _wait_while_held(self, part: ProcessSpec) -> None:
        if not part.is_held():
            return
        self._note(part, phase=Phase.STOPPED, pid=0, reason="was stopped on request", is_missing=True)
        self._served[part.name].set()
        while part.is_held():
            await self._clock.sleep(_HOLD_POLL_SECONDS)
        self._note(part, phase=Phase.STARTING, reason="", is_missing=False)

    async def _note_readiness(self, part: ProcessSpec) -> None:
        async with asyncio.TaskGroup() as group:
            stall = group.create_task(self._note_stall(part))
            await part.wait_ready(self._clock.now())
            stall.cancel()
        self._note(part, phase=Phase.READY, failures=0, reason="", is_missing=False)
        self._served[part.name].set()

    async def _note_stall(self, part: ProcessSpec) -> None:
        """Do without a process that is not essential if its start stalls. It runs on, and may yet become ready."""
        if part.is_essential:
            return
        await part.wait_stalled(self._clock)
        reason = f"has made no progress in starting for {part.stall_seconds:.0f} s"
        logger.warning("%s %s; the cluster does without it until it is ready", part.name, reason)
        self._note(part, reason=reason, is_missing=True)
        self._served[part.name].set()

    def _note_end(self, part: ProcessSpec, code: int, short_runs: int) -> None:
        state = self._states[part.name]
        counts = {"restarts": state.restarts + 1, "failures": state.failures + 1}
        keeps_ending = max(counts["failures"], short_runs) >= HOPELESS_FAILURES
        hung_at_start = part.has_hung and state.phase is Phase.STARTING
        is_missing = not part.is_essential and (state.is_missing or keeps_ending or hung_at_start)
        self._note(part, phase=Phase.BACK_OFF, pid=0, reason=part.why_ended(code), is_missing=is_missing, **counts)
        if is_missing:
            self._served[part.name].set()

    def _note(self, part: ProcessSpec, **changes: object) -> None:
        self._states[part.name] = replace(self._states[part.name], **changes)
        self._save()

    async def _keep_state_file(self) -> None:
        """Periodically retry writing the state file after a write failed on a full disk."""
        async for attempt in every(_SAVE_SECONDS, "supervisor's state file", self._clock, logger, wake=self._stop):
            with attempt:
                if not self._is_saved:
                    self._save()
            if self._stop.is_set():
                return

    def _save(self) -> None:
        self._is_saved = False
        try:
            save_states(self._state_file, self._states.values())
            self._is_saved = True
        except OSError as error:  # a full disk: the parts may go on all the same
            logger.error("how the parts are cannot be noted: %s", error)  # noqa: TRY400 - the text says it all
