"""Reads a container's log, which has all of its runs. See docs/format/docker.md.

It is a CRI log whose times have a fixed width, so they compare as bytes.
As in Docker, an entry is one message, also if it is a part of a long line.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote_plus

from sextant._shared.cri.logs.entries import FULL, PARTIAL, parse_entry
from sextant._shared.cri.logs.files import LogReader
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.containers.docker.times import SECOND
from sextant._systems.containers.runtime.monitor.log import STREAM_NAMES

type Message = tuple[int, bytes]
"""A stream's number, and the text."""

_POLL_SECONDS = 0.05
_TIME_LENGTH = len("2006-01-02T15:04:05.000000000Z")
_LINE_ENDS = {FULL: b"\n", PARTIAL: b""}
_LATEST_TIME = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class LogQuery:
    """Which messages to read. None sets no limit. ``details`` precedes each text."""

    streams: tuple[int, ...]
    tail: int | None = None
    since: int = 0
    until: int | None = None
    has_timestamps: bool = False
    details: bytes = b""


async def read_log(
    path: Path, query: LogQuery, clock: Clock, run_ended: asyncio.Event | None = None
) -> AsyncGenerator[list[Message]]:
    """Yield batches of messages: those that the log has now, or with ``run_ended`` all until that is set."""
    selector = _Selector(query)
    with contextlib.closing(LogReader(path, is_following=run_ended is not None)) as files:
        if query.tail is not None:
            await asyncio.to_thread(files.seek_tail, query.tail)
        while not selector.is_past_until:
            is_complete = run_ended is None or run_ended.is_set()
            if files.has_more() and (entries := await asyncio.to_thread(files.read)):
                if messages := selector.select(entries):
                    yield messages
            elif run_ended is None or is_complete:
                return
            else:
                with contextlib.suppress(TimeoutError):
                    async with timeout(clock, _POLL_SECONDS):
                        await run_ended.wait()


class _Selector:
    """Turns entries into the messages that a query asks for. Entries that a power loss has damaged are skipped."""

    def __init__(self, query: LogQuery) -> None:
        self._query = query
        self._since = _format_time(query.since)
        self._until = _format_time(_LATEST_TIME if query.until is None else query.until)
        self._streams = {STREAM_NAMES[stream]: stream for stream in query.streams}
        self.is_past_until = False

    def select(self, entries: list[bytes]) -> list[Message]:
        messages = []
        details, has_timestamps = self._query.details, self._query.has_timestamps
        for line in entries:
            # A power loss can leave zeros at the file's end, and the next entry follows them.
            entry = parse_entry(line.lstrip(b"\0"))
            if entry is None:
                continue
            time, stream, tag, text = entry
            if stream not in self._streams or tag not in _LINE_ENDS or len(time) != _TIME_LENGTH or time < self._since:
                continue
            if time > self._until:
                self.is_past_until = True
                break
            prefix = time + b" " + details if has_timestamps else details
            messages.append((self._streams[stream], prefix + text + _LINE_ENDS[tag]))
        return messages


def _format_time(nanoseconds: int) -> bytes:
    seconds, rest = divmod(min(max(nanoseconds, 0), _LATEST_TIME), SECOND)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest:09d}Z".encode()


def details(config: JSONMapping, host_config: JSONMapping) -> str:
    """Return the labels and variables that the options select, as ``docker logs --details`` shows them."""
    options = host_config["LogConfig"]["Config"]
    variables = dict(entry.split("=", 1) for entry in config.get("Env") or () if "=" in entry)
    selected: dict[str, str] = {}
    for option, values in (("labels", config.get("Labels") or {}), ("env", variables)):
        names = options.get(option, "").split(",")
        if pattern := options.get(f"{option}-regex"):
            names += filter(Regex(pattern).search, values)
        selected |= {name: values[name] for name in names if name in values}
    return ",".join(f"{quote_plus(name)}={quote_plus(value)}" for name, value in sorted(selected.items()))
