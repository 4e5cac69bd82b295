"""Runs Alertmanager as a child process: reports its readiness, reloads its configuration, and says why it ended."""

import asyncio
import contextlib
import logging
import os
import signal
import socket
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from pathlib import Path
from typing import Final

from sextant._cluster.alertmanager.api import AlertmanagerClient, AlertmanagerError, logged_errors
from sextant._cluster.confinement.configured import needs_of
from sextant._cluster.confinement.sandbox import end_with_parent
from sextant._cluster.defaults.alertmanager import LAST_VALID, URL, find_alertmanager
from sextant._cluster.layout import Layout
from sextant._cluster.ports import ALERTMANAGER_PORT
from sextant._cluster.sdnotify import Notifier
from sextant._cluster.settings import LOOPBACK
from sextant._cluster.supervision.alertmanager_fallback import content_of as _content
from sextant._cluster.supervision.alertmanager_fallback import note_accepted, note_refused, read_if_possible
from sextant._cluster.systems import ALERTMANAGER
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.programs import started_program
from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.wire.http.accept import TCPListener, UnixListener, bind_unix
from sextant._shared.wire.http.socket_proxy import socket_proxy

CHECK_SECONDS: Final = 1.0
SETTLE_SECONDS: Final = 2.0
"""The wait before a reload, in which the supervisor mounts the files that a changed configuration names."""
_POLL_SECONDS: Final = 0.1
_LINE_BYTES: Final = 1 << 24
_ACTIVATE: Final = 'LISTEN_FDS=1 LISTEN_PID=$$ exec "$0" "$@" 3<&0 </dev/null'
"""Passes standard input on as systemd passes a socket. Alertmanager has no other way to listen on a Unix socket."""

logger = logging.getLogger("sextant.alertmanager")


async def run_alertmanager(file: Path, flags: Sequence[str], clock: Clock, *, falls_back: bool = False) -> None:
    """Run Alertmanager with the configuration ``file`` until SIGTERM or SIGINT. It does not outlive this process.

    With ``falls_back``, the file is that of a data directory, whose last valid copy is used while it is invalid.
    Alertmanager then listens on a Unix socket, and this process serves its port, behind the cluster's guards.

    Raises:
        ProgramError: it is not installed.
        AlertmanagerError: it has ended by itself.

    """
    layout = Layout(file.parent) if falls_back else None
    async with contextlib.AsyncExitStack() as stack:
        listener = await stack.enter_async_context(_guarded_socket(layout, clock)) if layout else None
        runner = _Runner(file, flags, clock, layout, listener)
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, runner.stop)
        await runner.run()


@contextlib.asynccontextmanager
async def _guarded_socket(layout: Layout, clock: Clock) -> AsyncIterator[socket.socket]:
    """Serve Alertmanager's port, and yield the listening Unix socket to which its requests go."""
    path = layout.run / "scratch" / ALERTMANAGER / "api.sock"
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    proxy = socket_proxy(TCPListener(LOOPBACK, ALERTMANAGER_PORT), path, clock)
    with short_address(path) as address, bind_unix(UnixListener(address)) as listener:
        async with StandaloneHost(ALERTMANAGER, clock) as host:
            try:
                await proxy.start(host)
                yield listener
            finally:
                await proxy.stop()


class _InvalidFileError(AlertmanagerError):
    """Alertmanager has ended because of its configuration or a template."""


class _Runner:
    """One Alertmanager process after another: a process cannot be told to read another file."""

    def __init__(
        self, file: Path, flags: Sequence[str], clock: Clock, layout: Layout | None, listener: socket.socket | None
    ) -> None:
        self._listener = listener
        self._file = file
        self._flags = flags
        self._clock = clock
        self._layout = layout
        self._notifier = Notifier.from_environment()
        self._client = AlertmanagerClient(URL)
        self._is_stopping = asyncio.Event()
        self._seen = _content(file)
        self._is_refused = False

    def stop(self) -> None:
        self._is_stopping.set()

    async def run(self) -> None:
        last_valid = self._file.with_name(LAST_VALID)
        try:
            while not self._is_stopping.is_set():
                try:
                    await self._run_process(self._file, self._reload_on_change)
                except _InvalidFileError as error:
                    if self._layout is None or not last_valid.exists():
                        raise
                    self._report_refused(f"{error}; Alertmanager runs with the last valid one, {last_valid}")
                    await self._run_process(last_valid, self._await_change)
        finally:
            await self._client.close()

    async def _run_process(self, file: Path, when_ready: Callable[[], Coroutine[None, None, None]]) -> None:
        """Run Alertmanager until a stop, or until ``when_ready`` returns. Raises if it ends by itself."""
        command = [find_alertmanager(), f"--config.file={file}", *self._flags]
        if self._listener is not None:
            command = ["/bin/sh", "-c", _ACTIVATE, *command, "--web.systemd-socket"]
        async with started_program(
            *command,
            stdin=self._listener,
            own_group=True,  # Ctrl-C in a terminal reaches it only through this process
            limit=_LINE_BYTES,
            stderr=asyncio.subprocess.PIPE,
            preexec_fn=end_with_parent if sys.platform == "linux" else None,
        ) as process:
            assert process.stderr is not None
            async with asyncio.TaskGroup() as group:
                log = group.create_task(_copy_log(process.stderr))
                prober = group.create_task(_ping_while_it_answers(self._notifier, self._clock))
                follower = group.create_task(self._follow(when_ready))
                stop = group.create_task(self._is_stopping.wait())
                await asyncio.wait((log, follower, stop), return_when=asyncio.FIRST_COMPLETED)
                has_failed = log.done()
                for task in (prober, follower, stop):
                    task.cancel()
                if not has_failed:
                    with contextlib.suppress(ProcessLookupError):
                        process.terminate()
            code = await process.wait()
        if has_failed and not self._is_stopping.is_set():
            kind = _InvalidFileError if _configuration_errors(log.result(), code) else AlertmanagerError
            raise kind(why_ended(file, log.result(), code))

    async def _follow(self, when_ready: Callable[[], Coroutine[None, None, None]]) -> None:
        while not await self._client.is_ready():
            await self._clock.sleep(_POLL_SECONDS)
        self._notifier.send("READY=1")
        self._notifier.send("WATCHDOG=1")  # the first ping arms the watchdog
        await when_ready()

    async def _reload_on_change(self) -> None:
        self._report_accepted()
        while True:
            await self._await_change()
            try:
                await self._client.reload()
            except AlertmanagerError as error:
                self._report_refused(f"{self._file} is not in use, and the previous configuration stays: {error}")
            else:
                self._report_accepted()

    async def _await_change(self) -> None:
        """Wait for an edit. After a refusal, that of any file that the configuration names counts, such as a CA's."""
        named = needs_of(self._file, self._file.parent, system=ALERTMANAGER).read if self._is_refused else set()
        before = [read_if_possible(path) for path in named]
        while _content(self._file) == self._seen and [read_if_possible(path) for path in named] == before:
            await self._clock.sleep(CHECK_SECONDS)
        await self._clock.sleep(SETTLE_SECONDS)
        self._seen = _content(self._file)

    def _report_accepted(self) -> None:
        self._is_refused = False
        if self._layout is not None and _content(self._file) == self._seen:  # else it may have loaded another edit
            note_accepted(self._layout, self._seen)

    def _report_refused(self, sentence: str) -> None:
        self._is_refused = True
        logger.error("%s", sentence)
        if self._layout is not None:
            note_refused(self._layout, sentence)


def _configuration_errors(last_lines: Sequence[str], code: int) -> list[str]:
    return logged_errors(line for line in last_lines if "component=configuration" in line) if code > 0 else []


def why_ended(file: Path, last_lines: Sequence[str], code: int) -> str:
    """Return one sentence on why Alertmanager has ended, from the end of its log."""
    if errors := _configuration_errors(last_lines, code):
        return f"{file} is invalid: {errors[-1]}"
    reason = "".join(logged_errors(last_lines[-1:]) or last_lines[-1:]).strip()
    return f"Alertmanager has ended with code {code}: {reason}"


async def _copy_log(stream: asyncio.StreamReader) -> list[str]:
    """Copy Alertmanager's log to standard error until it ends, and return its last lines."""
    last: deque[bytes] = deque(maxlen=10)
    async for line in stream:
        last.append(line)
        with contextlib.suppress(OSError):  # alerts matter most when the log's disk is full
            os.write(2, line)
    return [line.decode(errors="replace") for line in last]


async def _ping_while_it_answers(notifier: Notifier, clock: Clock) -> None:
    """Pass Alertmanager's signs of life to the supervisor's watchdog, which restarts both processes without them."""
    if not notifier.watchdog_seconds:
        return
    client = AlertmanagerClient(URL)
    try:
        async for attempt in every(notifier.watchdog_seconds / 12, "Alertmanager's watchdog ping", clock, logger):
            with attempt:
                if await client.is_ready():
                    notifier.send("WATCHDOG=1")
    finally:
        await client.close()
