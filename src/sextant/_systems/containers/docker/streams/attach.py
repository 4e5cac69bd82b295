"""One client's attachment to a run of a container. Upstream counterpart: moby's ``container/stream``.

Input and output each have a connection to the pod's monitor, so that the end of one loses nothing of the other.
The monitor waits for a slow client, but exits with its pod. So once the container has exited, the rest of the output,
which is no more than its pipes held, is taken into memory.
"""

import asyncio
import contextlib
from dataclasses import dataclass

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.docker.streams.clients import DEFAULT_DETACH_KEYS, Client, copy_input
from sextant._systems.containers.runtime.pods.state import Container as Task
from sextant._systems.containers.runtime.tasks.monitor_link import MonitorConnection, MonitorGoneError, MonitorLink

_STDIN = 0
_QUEUED_FRAMES = 8


@dataclass(frozen=True, slots=True)
class AttachOptions:
    """What a client asks for. ``streams`` has the numbers of stdout and stderr, if it wants them."""

    streams: tuple[int, ...]
    has_input: bool
    replays_log: bool
    is_live: bool
    detach_keys: bytes


class Attachment:
    """Copies between a client and the run that it is connected to, which may start later."""

    def __init__(self, client: Client, options: AttachOptions, config: JSONMapping, now: int) -> None:
        self._client = client
        self._streams = options.streams
        self._has_input = options.has_input and bool(config.get("OpenStdin"))
        self._closes_stdin = bool(config.get("StdinOnce")) and not config.get("Tty")
        self._detach_keys = (options.detach_keys or DEFAULT_DETACH_KEYS) if config.get("Tty") else b""
        self._input: MonitorConnection | None = None
        self._output: MonitorConnection | None = None
        self._task: Task | None = None
        self._is_closed = False
        self._is_settled = asyncio.Event()
        """Set once it is connected, or never will be."""
        self._frames: asyncio.Queue[tuple[int, bytes] | None] = asyncio.Queue()
        self.live_since = now
        """The lines from before this time are only in the log."""
        self.has_detached = False

    async def connect(self, link: MonitorLink, task: Task) -> None:
        """Receive all output of ``task`` from now on. If that has gone, the attachment ends."""
        try:
            with contextlib.suppress(MonitorGoneError):
                self._output = await link.open("attach", id=task.id, streams=self._streams, lossless=True)
                reply = await self._output.line() or {}
                self.live_since = reply.get("time", self.live_since)
                self._task = task
                if self._has_input:
                    self._input = await link.open("attach", id=task.id, streams=[], closesStdin=self._closes_stdin)
                    await self._input.line()
        finally:
            self._is_settled.set()
            if self._is_closed:
                self.close()

    def give_up(self) -> None:
        """End an attachment whose run has not started."""
        self._is_settled.set()

    def close(self) -> None:
        self._is_closed = True
        if self._is_settled.is_set():  # otherwise ``connect`` may be using them, and closes them
            for connection in filter(None, (self._input, self._output)):
                connection.close()

    async def receive_output(self) -> None:
        """Queue the run's output for ``serve``. Runs until it is cancelled."""
        await self._is_settled.wait()
        time_slice = TimeSlice()
        while self._task and self._output and (frame := await self._output.frame()):
            self._frames.put_nowait(frame)
            if self._frames.qsize() >= _QUEUED_FRAMES:
                await first_of(self._frames.join(), self._task.exited.wait())
            await time_slice.next()
        self._frames.put_nowait(None)
        await asyncio.Future()

    async def serve(self) -> None:
        """Return when the run has ended and its output is sent, or the client has detached."""
        if self._has_input:
            await first_of(self._send_output(), self._copy_input())
        elif self._streams or self._closes_stdin:
            await self._send_output()

    async def _send_output(self) -> None:
        while frame := await self._frames.get():
            await self._client.write(*frame)
            self._frames.task_done()

    async def _copy_input(self) -> None:
        """Return if the end of the input ends the attachment, as it does unless it closes the container's stdin."""
        self.has_detached = await copy_input(self._client, self._send_input, self._detach_keys)
        if self._closes_stdin:
            await self._is_settled.wait()
            if self._input:
                self._input.close()
            await asyncio.Future()

    async def _send_input(self, data: bytes) -> None:
        await self._is_settled.wait()
        if self._input:
            with contextlib.suppress(ConnectionError):  # the container has exited, and its output is still to be sent
                await self._input.send_frame(_STDIN, data)
