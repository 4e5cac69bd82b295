"""The output of each container on its way from lines to OTLP requests."""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Final, NamedTuple

from sextant._shared.cri.logs.entries import PARTIAL, parse_entry
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.loglines.levels import WARN
from sextant._systems.collector import pod_output
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.errors import is_retryable
from sextant._systems.collector.receivers.file_log.checkpoints import Checkpoint
from sextant._systems.collector.receivers.obsreport import ReceiverCounters
from sextant._systems.collector.receivers.pod_logs.multiline import MAX_CHARACTERS, MAX_GAP, Joiner
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.records import encode_logs

_BATCH_BYTES: Final = 256 << 10


class Run(NamedTuple):
    """One run of a container."""

    namespace: str
    pod: str
    uid: str
    container: str
    restart: int


def parse_time(stamp: bytes) -> int:
    """Convert an RFC 3339 time to Unix nanoseconds. Raises ``ValueError``."""
    if len(stamp) == 30 and stamp.endswith(b"Z"):
        return _whole_seconds(stamp[:19] + b"Z") + int(stamp[20:29])
    fraction = stamp[19:].removeprefix(b".") if stamp[19:20] == b"." else b""
    zone = fraction.lstrip(b"0123456789") if fraction else stamp[19:]
    return _whole_seconds(stamp[:19] + zone) + int(fraction.removesuffix(zone)[:9].ljust(9, b"0"))


@lru_cache(maxsize=16)
def _whole_seconds(stamp: bytes) -> int:
    return int(datetime.fromisoformat(stamp.decode()).timestamp()) * 10**9


class _Channel:
    """Standard output or standard error."""

    def __init__(self) -> None:
        self.joiner = Joiner()
        self.partial = b""
        """The beginning of a line that the runtime has split."""
        self.partial_time = 0
        self.origin: tuple[Checkpoint, int] | None = None
        """A file and an offset from which reading again would yield all that is held back."""


class Stream:
    """The complete records of a container's run, and its incomplete last ones."""

    def __init__(self) -> None:
        self.records: list[Entry] = []
        self._channels = {b"stdout": _Channel(), b"stderr": _Channel()}
        self._has_grown = False

    def add_cri_lines(self, lines: Iterable[bytes]) -> None:
        """Take lines of the form ``TIME stdout|stderr F|P TEXT``. Others, as a full disk leaves them, are skipped."""
        last_stamp, time = b"", 0
        for line in lines:
            entry = parse_entry(line)
            if entry is None:
                continue
            stamp, stream, tag, part = entry
            channel = self._channels.get(stream)
            if channel is None:
                continue
            if stamp != last_stamp:
                try:
                    time, last_stamp = parse_time(stamp), stamp
                except ValueError:
                    continue
            text = channel.partial + part if channel.partial else part
            if tag == PARTIAL and len(text) < MAX_CHARACTERS:
                channel.partial, channel.partial_time = text, time
            else:
                channel.partial = b""
                channel.joiner.add(time, text.decode("utf-8", "replace").removesuffix("\r"), self.records)
        self._has_grown = True

    def add_chunk(self, lines: Iterable[bytes], checkpoint: Checkpoint) -> None:
        """Like ``add_cri_lines``, for the lines at a checkpoint's offset."""
        before = [(channel, channel.joiner.held, channel.partial) for channel in self._channels.values()]
        self.add_cri_lines(lines)
        for channel, held, partial in before:
            if not partial and (held is None or held is not channel.joiner.held):
                channel.origin = (checkpoint, checkpoint.offset)

    def held_origins(self) -> list[tuple[Checkpoint, int]]:
        holding = (channel for channel in self._channels.values() if channel.partial or channel.joiner.held)
        return [channel.origin for channel in holding if channel.origin]

    def held_time(self) -> int:
        """Return the time of the record that ``add_line`` has left incomplete, or 0."""
        held = self._channels[b"stdout"].joiner.held
        return held.time if held else 0

    def add_line(self, time: int, text: bytes) -> None:
        self._channels[b"stdout"].joiner.add(time, text.decode("utf-8", "replace").removesuffix("\r"), self.records)
        self._has_grown = True

    def note_gap(self, time: int, size: int) -> None:
        """Record that ``size`` bytes of the log file were skipped."""
        self.flush(0, is_end=True)
        text = f"sextant: {size} bytes of this container's log were not stored, as it was too far ahead"
        self.records.append(Entry(text, time=time, severity=WARN))

    def flush(self, now: int, *, is_end: bool = False) -> bool:
        """Complete the records that cannot grow any more, and return whether nothing is held back."""
        is_over, self._has_grown = is_end or not self._has_grown, False
        for channel in self._channels.values():
            if is_over and channel.partial:
                channel.joiner.add(channel.partial_time, channel.partial.decode("utf-8", "replace"), self.records)
                channel.partial = b""
            if is_over or now - channel.joiner.last_time > MAX_GAP:
                channel.joiner.flush(self.records)
        return all(channel.joiner.is_empty and not channel.partial for channel in self._channels.values())


class Outbox:
    """Sends the records of all streams in batches. A refused batch is kept, and readers wait until it is taken.

    A batch is delivered even if its sender is cancelled, since the read positions are already beyond it.
    """

    def __init__(self, next_: Consumer, settings: Settings, resource_of: Callable[[Run], dict[str, str]]) -> None:
        self._next = next_
        self._logger = settings.logger
        self._resource_of = resource_of
        self._counters = ReceiverCounters(settings.meter, Signal.LOGS, "", settings.logger)
        self._streams: dict[Run, Stream] = {}
        self._size = 0
        self._refused: Payload | None = None
        self._sending = asyncio.Lock()
        self.has_sent_early = False
        """Whether a full batch has gone since the last ``send``."""

    @property
    def streams(self) -> Mapping[Run, Stream]:
        return self._streams

    @property
    def is_blocked(self) -> bool:
        return self._refused is not None

    def stream(self, run: Run) -> Stream:
        """Return a run's stream. It is valid until the caller awaits something."""
        if run not in self._streams:
            self._streams[run] = Stream()
        return self._streams[run]

    async def added(self, size: int) -> None:
        """Note that ``size`` bytes were given to a stream, and send a batch if there is enough for one."""
        self._size += size
        if self._size >= _BATCH_BYTES and not self.is_blocked:
            self.has_sent_early = True
            await asyncio.shield(self._deliver(self._batch()))

    async def flush(self, now: int, *, is_end: bool = False) -> bool:
        """Send all complete records, and return whether they were taken."""
        self.settle(now, is_end=is_end)
        return await self.send()

    def settle(self, now: int, *, is_end: bool = False) -> None:
        """Complete the records that cannot grow any more. Call it once in a poll."""
        for run, stream in list(self._streams.items()):
            if stream.flush(now, is_end=is_end) and not stream.records:
                del self._streams[run]

    async def send(self) -> bool:
        self.has_sent_early = False
        return await asyncio.shield(self._deliver(self._batch()))

    def _batch(self) -> Payload | None:
        entries: list[Entry] = []
        for run, stream in self._streams.items():
            if stream.records:
                resource = self._resource_of(run)
                for entry in stream.records:
                    entry.resource = resource
                entries += stream.records
                stream.records.clear()
        self._size = 0
        if not entries:
            return None
        return Payload(Signal.LOGS, [encode_logs(entries, pod_output.SCOPE)], pod_output.READER, counts=[len(entries)])

    async def _deliver(self, batch: Payload | None) -> bool:
        async with self._sending:
            waiting = [payload for payload in (self._refused, batch) if payload is not None]
            if not waiting:
                return True
            parts = [part for payload in waiting for part in payload.parts]
            counts = [count for payload in waiting for count in payload.counts]
            payload = Payload(Signal.LOGS, parts, pod_output.READER, counts=counts).shared()
            try:
                await self._next.consume(payload)
            except Exception as error:  # noqa: BLE001 - whatever it is, the receiver goes on
                if not self.is_blocked:
                    self._logger.warning("pods' output is not being stored: %s", one_sentence(error))
                self._refused = payload if is_retryable(error) else None
                self._counters.refuse(payload.item_count, error)
            else:
                self._refused = None
                self._counters.accepted.add(payload.item_count)
            return not self.is_blocked
