"""Answers a log request from a container's files: tail, since, limits, timestamps, follow.

Upstream: kubelet's ``kuberuntime/logs``.
"""

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.cri.logs.entries import PARTIAL, parse_entry
from sextant._shared.cri.logs.files import LogReader, rotated_files
from sextant._shared.foundation.clock import Clock
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._systems.kubernetes.node.logs.history import attempts_before

POLL_SECONDS = 0.2


@dataclass(frozen=True, slots=True)
class LogOptions:
    """The options of a log request. ``tail_lines`` None means all lines; ``since`` is Unix time."""

    follow: bool = False
    timestamps: bool = False
    tail_lines: int | None = None
    since: float = 0.0
    limit_bytes: int | None = None
    stream: str = "All"
    all_runs: bool = False
    """Whether the logs that are left of earlier runs come first, as if they were rotated files."""


class LineFormatter:
    """Formats CRI log lines for output. Partial lines are joined, with a timestamp on the first part only."""

    def __init__(self, options: LogOptions) -> None:
        self._options = options
        self._is_fresh = True
        self._shown = 0

    @property
    def is_complete(self) -> bool:
        """Whether all ``tail_lines`` of a request without ``follow`` have been output.

        Lines written since the request are excluded.
        """
        return not self._options.follow and self._shown == self._options.tail_lines

    def format(self, lines: Iterable[bytes]) -> bytes:
        return b"".join(self._one(line) for line in lines)

    def _one(self, raw: bytes) -> bytes:
        """Format one line; return ``b""`` if it is filtered out or malformed."""
        options = self._options
        entry = parse_entry(raw) or parse_entry(raw + b" ")  # an empty line may lack the last space
        if entry is None or self.is_complete:
            return b""
        stamp, stream, tag, text = entry
        if options.stream != "All" and stream.decode(errors="replace").lower() != options.stream.lower():
            return b""
        if options.since and not self._is_recent(stamp):
            return b""
        is_partial = tag.startswith(PARTIAL)
        shown = text if is_partial else text + b"\n"
        head = stamp + b" " if options.timestamps and self._is_fresh else b""
        self._is_fresh = not is_partial
        self._shown += not is_partial
        return head + shown

    def _is_recent(self, stamp: bytes) -> bool:
        try:
            return parse_rfc3339(stamp.decode()) >= self._options.since
        except ValueError:
            return False


def log_files(directory: Path, attempt: int) -> list[Path]:
    """Return a container instance's log files, oldest first: the rotated ones, then the current ``<attempt>.log``."""
    current = _current_file(directory, attempt)
    return [*rotated_files(current), *([current] if current.exists() else [])]


def tail_text(directory: Path, attempt: int, options: LogOptions) -> bytes:
    """Return the last ``options.tail_lines`` lines of a container's log, formatted for output.

    ``directory`` is the container's log directory, and ``attempt`` the restart count of the instance to read.
    """
    formatter = LineFormatter(options)
    with closing(_open_log(directory, attempt, options, is_following=False)) as reader:
        return b"".join(map(formatter.format, iter(reader.read, [])))


async def stream_log(
    directory: Path, attempt: int, options: LogOptions, clock: Clock, is_running: Callable[[], bool]
) -> AsyncIterator[bytes]:
    """Yield the formatted log ``<attempt>.log`` of the container log ``directory``, in chunks.

    With ``options.follow``, continue until ``is_running`` reports that the container has exited and all is read.
    """
    formatter, left = LineFormatter(options), options.limit_bytes
    is_following = options.follow and _current_file(directory, attempt).exists()
    with closing(_open_log(directory, attempt, options, is_following=is_following)) as reader:
        while True:
            may_grow = is_following and is_running()
            while lines := reader.read():
                if piece := formatter.format(lines)[:left]:
                    yield piece
                if left is not None:
                    left -= len(piece)
                if left == 0:
                    return
                await clock.sleep(0)
            if not may_grow:
                return
            await clock.sleep(POLL_SECONDS)


def _open_log(directory: Path, attempt: int, options: LogOptions, *, is_following: bool) -> LogReader:
    """Return a reader that stands at the first line of the request's tail."""
    earlier_runs = attempts_before(directory, attempt) if options.all_runs else []
    earlier_files = [path for run in earlier_runs for path in log_files(directory, run)]
    reader = LogReader(_current_file(directory, attempt), is_following=is_following, earlier=earlier_files)
    if options.tail_lines is not None:
        try:
            reader.seek_tail(max(options.tail_lines, 0), joins_parts=True)
        except BaseException:
            reader.close()
            raise
    return reader


def _current_file(directory: Path, attempt: int) -> Path:
    return directory / f"{attempt}.log"
