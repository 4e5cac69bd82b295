"""The ``pod_logs`` receiver: a ``file_log`` for the kubelet's log files, which also follows other machines' pods."""

import asyncio
import contextlib
import math
import os
import re
from collections import deque
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._systems.collector import pending_output
from sextant._systems.collector.cluster import PODS, EventHandler, InformerFactory, Registration, last_state
from sextant._systems.collector.component import Consumer, Settings, Signal
from sextant._systems.collector.processors.k8s_attributes.owners import Object
from sextant._systems.collector.receivers.file_log.checkpoints import Checkpoint, load
from sextant._systems.collector.receivers.file_log.config import FileLogConfig
from sextant._systems.collector.receivers.file_log.reader import LogFile
from sextant._systems.collector.receivers.file_log.receiver import FileLog
from sextant._systems.collector.receivers.pod_logs.config import PodLogsConfig
from sextant._systems.collector.receivers.pod_logs.remote import Position, RemoteLogs
from sextant._systems.collector.receivers.pod_logs.resources import resource_of
from sextant._systems.collector.receivers.pod_logs.streams import Outbox, Run, parse_time
from sextant._systems.collector.receivers.stanza.sizes import ByteSize

MAX_BACKLOG: Final = 8 << 20
"""The most that is read of one container's log in a poll. Older unread output is skipped, so others get their turn."""
_CHUNK: Final = 256 << 10
_FILE: Final = re.compile(r"\d{1,9}\.log(\.[\d.-]+(\.gz)?)?")
_PATH: Final = re.compile(r".*/([^_/]+)_([^_/]+)_([^_/]+)/([^/]+)/(\d+)\.log[^/]*", re.DOTALL)
_SYNC_SECONDS: Final = 10.0
"""How long the first poll waits for the list of pods, which names their workloads."""
_DELETED_SECONDS: Final = 120.0
_STORED_POLLS: Final = 30
_SETTLED_SECONDS: Final = 2.0
"""A directory that changed more recently may change again with the same timestamp, so its listing is not kept."""
type _Listings = dict[str, tuple[int, list[os.DirEntry[str]]]]
"""By directory: the time of its last change, and its entries."""


class PodLogs(FileLog):
    """The ``pod_logs`` receiver. Positions are saved only after the records before them were accepted.

    Between commits, the log files are the durable copy of what has been read: after a kill, it is read again.
    """

    def __init__(self, config: PodLogsConfig, settings: Settings, next_: Mapping[Signal, Consumer]) -> None:
        files = FileLogConfig(
            include=["*.log"],
            start_at="beginning",
            compression="auto",
            poll_interval=config.poll_interval,
            fingerprint_size=ByteSize(128),
            max_concurrent_files=8192,
            polls_to_archive=_STORED_POLLS,
        )
        super().__init__(files, settings, next_)
        self._own = config
        self._directory = Path(config.directory).expanduser()
        self._outbox = Outbox(next_[Signal.LOGS], settings, lambda run: resource_of(run, self._pods.get(run.uid)))
        self._pods: dict[str, Object] = {}
        self._deleted: deque[tuple[float, str]] = deque()
        self._listing: Registration | None = None
        self._remote: RemoteLogs | None = None
        self._saved_positions: dict[str, Position] = {}
        self._listings: _Listings = {}
        self._resting: dict[Checkpoint, LogFile] = {}
        self._stack = contextlib.AsyncExitStack()
        self._first_poll_by = self._clock.monotonic() + _SYNC_SECONDS
        self._commit_by = 0.0
        self._held_offsets: dict[Checkpoint, int] = {}

    async def start(self, host: Host) -> None:
        client = self._own.client(self._clock)
        self._stack.push_async_callback(client.close)
        self._remote = RemoteLogs(client, self._outbox, self._clock, self._settings.logger)
        self._store = self._directory / "files.json"
        await asyncio.to_thread(self._load, self._store)
        self._remote.positions = dict(self._saved_positions)
        factory = InformerFactory(client)
        handler = EventHandler(
            lambda pod, _: self._observe(pod),
            lambda _, pod: self._observe(pod),
            lambda pod: self._gone(last_state(pod)),
        )
        self._listing = factory.informer(PODS).add_handler(handler)
        host.spawn(factory.run(), name="pods")
        await super().start(host)
        self._stack.enter_context(pending_output.offering(self._commit_for_search))

    async def stop(self) -> None:
        async with self._stack:
            if self._remote is not None:
                await self._remote.stop()
            await super().stop()

    def _load(self, files: Path) -> None:
        try:
            make_dir(self._directory)
            self._restore(load(files))
            with contextlib.suppress(FileNotFoundError):
                text = (self._directory / "remote.json").read_bytes()
                self._saved_positions = msgspec.json.decode(text, type=dict[str, Position])
        except (OSError, ValueError, msgspec.DecodeError) as error:
            self._settings.logger.warning("records may be repeated, as the read positions are lost: %s", error)

    def _observe(self, pod: Object) -> None:
        self._pods[pod["metadata"]["uid"]] = pod
        is_excluded = pod["metadata"]["namespace"] in self._own.exclude_namespaces
        if self._remote is not None and not is_excluded and pod["spec"].get("nodeName") not in self._own.local_nodes:
            self._remote.observe(pod)

    def _gone(self, pod: Object) -> None:
        """Keep a deleted pod for a while, as its last lines may be unread."""
        self._commit_by = 0.0
        self._deleted.append((self._clock.monotonic() + _DELETED_SECONDS, pod["metadata"]["uid"]))
        if self._remote is not None:
            self._remote.forget(pod)

    async def _look(self) -> None:
        if (self._listing is None or not self._listing.has_synced) and self._clock.monotonic() < self._first_poll_by:
            return
        while self._deleted and self._deleted[0][0] < self._clock.monotonic():
            self._pods.pop(self._deleted.popleft()[1], None)
        await super()._look()
        self._outbox.settle(self._now())
        if self._is_commit_due():
            await self._commit()

    def _is_commit_due(self) -> bool:
        if self._clock.monotonic() >= self._commit_by or self._outbox.has_sent_early or self._outbox.is_blocked:
            return True
        # the node may soon delete the log of a container that has ended
        waiting = (run for run, stream in self._outbox.streams.items() if stream.records)
        return not all(_is_running(run, self._pods.get(run.uid)) for run in waiting)

    async def _commit_for_search(self) -> None:
        if not self._outbox.has_sent_early and any(stream.records for stream in self._outbox.streams.values()):
            async with self._turn:
                if not self._is_ending:
                    await self._commit()

    def _find(self) -> list[str]:
        """Return the log files that may have news. Those of one container are in the order of their writing."""
        paths: list[str] = []
        entries_of, self._listings = partial(self._entries_of, self._listings), {}
        for pod in (pod for root in self._own.log_directories for pod in entries_of(root)):
            if pod.name.partition("_")[0] not in self._own.exclude_namespaces:
                for container in entries_of(pod.path):
                    files = [file.path for file in entries_of(container.path) if _FILE.fullmatch(file.name)]
                    paths += sorted(files, key=lambda path: f"{path}~")
        self._resting = {checkpoint: file for checkpoint, file in self._open.items() if _rests(checkpoint, file)}
        resting = {file.path for file in self._resting.values()}
        return [path for path in paths if path not in resting]

    async def _read_batch(self, paths: list[str], *, is_all: bool) -> None:
        """Read ``paths``. The files that rest stay open, instead of being opened and recognized again."""
        for checkpoint in self._resting:
            checkpoint.seen = self._poll
            del self._open[checkpoint]
        try:
            if paths or self._open:
                await super()._read_batch(paths, is_all=is_all)
        finally:
            self._open = self._resting | self._open

    def _entries_of(self, previous: _Listings, directory: str) -> list[os.DirEntry[str]]:
        """Return a directory's entries, but no links. A directory that was removed meanwhile has none."""
        try:
            changed_ns = os.stat(directory).st_ctime_ns  # noqa: PTH116 - a path costs more than the call
            listed_ns, entries = previous.get(directory, (0, []))
            if listed_ns != changed_ns:
                is_settled = self._clock.now() - changed_ns / 1e9 > _SETTLED_SECONDS
                with os.scandir(directory) as found:
                    entries = [entry for entry in found if not entry.is_symlink()]
                listed_ns = changed_ns if is_settled else 0
        except OSError as error:
            if not isinstance(error, FileNotFoundError | NotADirectoryError) and directory not in self._unreadable:
                self._unreadable.add(directory)
                self._settings.logger.warning("the logs in %s cannot be read: %s", directory, error.strerror)
            return []
        self._listings[directory] = listed_ns, entries
        return entries

    async def _read(self, checkpoint: Checkpoint, file: LogFile, *, is_last: bool, end: float = math.inf) -> None:
        del is_last
        size = file.content_size if end == math.inf else int(end)
        if checkpoint.offset >= size or not (named := _PATH.fullmatch(file.path)):
            return
        run = Run(named[1], named[2], named[3], named[4], int(named[5]))
        if not self._outbox.is_blocked:
            await self._skip(run, checkpoint, file, size, self._allowance(file))
        while checkpoint.offset < size and not self._is_ending and not self._outbox.is_blocked:
            data = await asyncio.to_thread(file.read, checkpoint.offset, min(_CHUNK, size - checkpoint.offset))
            *lines, rest = data.split(b"\n")
            if not lines and len(data) < _CHUNK:
                return  # the line is still being written
            self._outbox.stream(run).add_chunk(lines, checkpoint)
            checkpoint.offset += len(data) - len(rest) if lines else len(data)
            self._is_dirty = True
            await self._outbox.added(len(data))
        if checkpoint.offset < size and self._outbox.is_blocked:
            checkpoint.stamp = (0, 0)  # or a compressed file would not be opened again
            if checkpoint.seen < self._poll:  # deleted, so this was the last chance
                await self._skip(run, checkpoint, file, size, 0)

    def _allowance(self, file: LogFile) -> int:
        """Return how many bytes of a file may be read in this poll. The newer files of its container come first."""
        current = file.path.rpartition(".log")[0] + ".log"
        newer = sum(
            max(other.content_size - checkpoint.offset, 0)
            for checkpoint, other in (self._open.items() if file.path != current else ())
            if other.path.startswith(current) and f"{other.path}~" > f"{file.path}~"
        )
        return max(MAX_BACKLOG - newer, 0)

    async def _skip(self, run: Run, checkpoint: Checkpoint, file: LogFile, size: int, allowed: int) -> None:
        """Skip all but the last ``allowed`` of the file's ``size`` bytes, and note how much that was."""
        start = size - allowed
        if start > checkpoint.offset:
            first = (await asyncio.to_thread(file.read, checkpoint.offset, 64)).partition(b" ")[0]
            start += (await asyncio.to_thread(file.read, start - 1, _CHUNK)).find(b"\n") if allowed else 0
            time = self._now()
            with contextlib.suppress(ValueError):
                time = parse_time(first)
            self._outbox.stream(run).note_gap(time, start - checkpoint.offset)
            checkpoint.offset, self._is_dirty = start, True

    async def _save(self) -> None:
        if self._is_ending:
            self._outbox.settle(self._now(), is_end=True)
            await self._commit()

    async def _commit(self) -> None:
        """Send what has been read, and then save the positions."""
        if self._remote is None:
            return
        if self._listing is not None and self._listing.has_synced:
            self._remote.prune()
        positions = self._before_held_records(self._remote.positions)
        self._commit_by = self._clock.monotonic() + self._own.flush_interval
        if not await self._outbox.send():
            return
        self._note_held_offsets()
        await super()._save()
        if positions != self._saved_positions:
            with contextlib.suppress(OSError):  # as on a full disk; the next poll tries again
                await asyncio.to_thread(write_atomic, self._directory / "remote.json", msgspec.json.encode(positions))
                self._saved_positions = positions

    def _before_held_records(self, read: Mapping[str, Position]) -> dict[str, Position]:
        positions = dict(read)
        for run, stream in self._outbox.streams.items():
            key = f"{run.uid}/{run.container}"
            if key in positions and stream.held_time():
                positions[key] = min(positions[key], (stream.held_time(), 0))
        return positions

    def _note_held_offsets(self) -> None:
        offsets: dict[Checkpoint, int] = {}
        for stream in self._outbox.streams.values():
            for checkpoint, offset in stream.held_origins():
                offsets[checkpoint] = min(offset, offsets.get(checkpoint, offset))
        if offsets != self._held_offsets:
            self._held_offsets = offsets
            self._is_dirty = True

    def _checkpoints_to_save(self) -> list[Checkpoint]:
        """Return the checkpoints, each set back to before the records that may still grow and so were not sent."""
        return [replace(mark, offset=self._held_offsets.get(mark, mark.offset)) for mark in self._checkpoints]


def _is_running(run: Run, pod: Object | None) -> bool:
    if pod is None or pod["metadata"].get("deletionTimestamp"):
        return False
    status = pod.get("status") or {}
    containers = [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
    running = (container for container in containers if "running" in (container.get("state") or {}))
    return any((each["name"], each.get("restartCount", 0)) == (run.container, run.restart) for each in running)


def _rests(checkpoint: Checkpoint, file: LogFile) -> bool:
    """Whether an open file has been read to its end, and its path has not been written or replaced since."""
    try:
        status = os.lstat(file.path)
    except OSError:
        return False
    is_read = not file.is_packed and checkpoint.offset == status.st_size
    is_unwritten = checkpoint.stamp == (status.st_mtime_ns, status.st_size)
    return is_read and is_unwritten and os.path.samestat(status, file.stat())
