"""The persistent queue: payloads are appended to files in groups, finished in any order, and recovered on restart."""

import asyncio
import errno
import logging
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockFile, fsync_dir, write_atomic
from sextant._shared.foundation.formats.bbolt import Database
from sextant._systems.collector.errors import RefusedError
from sextant._systems.collector.exporterhelper.collector_queue import queued_requests
from sextant._systems.collector.exporterhelper.config import QueueConfig
from sextant._systems.collector.exporterhelper.queue import Entry, entry_of
from sextant._systems.collector.exporterhelper.segment import (
    HEAD_BYTES,
    Damage,
    decode_done,
    decode_record,
    encode_done,
    encode_record,
    head,
    is_foreign,
    scan,
)
from sextant._systems.collector.pdata.payload import Payload
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.takeover import resume, take_over

SEGMENT_BYTES: Final = 16 << 20
SPARE_BYTES: Final = 1 << 20
"""The size from which the active segment file is replaced by a new one once all its records are sent."""
CACHED_BYTES: Final = 32 << 20
"""Maximum bytes of payloads kept in memory. The rest are read from disk when their turn comes."""
MAX_DAMAGED: Final = 5


@dataclass(slots=True)
class Segment:
    """A segment file of the persistent queue, with its written size and the records still waiting to be sent."""

    path: Path
    descriptor: int
    size: int
    open: set[int] = field(default_factory=set)
    unsaved: list[int] = field(default_factory=list)
    """Records that were sent or dropped, but could not be marked as done on disk because it was full."""


class PersistentQueueStore:
    """A file-backed queue ``Store`` in ``directory``, owned by one process.

    ``add`` completes once a payload is written or, with ``is_durable``, synced by a group commit. Corrupt files are
    preserved as ``*.damaged`` and their readable records are used, so corruption never prevents startup.

    ``original`` is where the Collector keeps the same queue. If that file exists, its requests are taken over.
    With ``max_size``, a write that would make the segments together larger is refused.
    """

    def __init__(
        self,
        directory: Path,
        signal: Signal,
        config: QueueConfig,
        clock: Clock,
        logger: logging.Logger,
        *,
        is_durable: bool = True,
        original: Path | None = None,
        max_size: int = 0,
    ) -> None:
        self._directory = directory
        self._signal = signal
        self._config = config
        self._clock = clock
        self._logger = logger
        self._is_durable = is_durable
        self._lock = LockFile(directory / "lock")
        self._lock.acquire("telemetry queue")
        # By record number: its segment, offset and length.
        self._locations: dict[int, tuple[Segment, int, int]] = {}
        self._pending: list[tuple[Entry, bytes, asyncio.Future[None]]] = []
        self._writer: asyncio.Task[None] | None = None
        self._is_failing = False
        self._max_size = max_size
        self._stored_bytes = 0
        self._cached_bytes = 0
        self._record_number = 0
        self._file_number = 0
        self._active: Segment | None = None
        self._recovered: list[Entry] = []
        try:
            self._recover(original)
        except BaseException:
            self._release()
            raise

    def reconfigure(self, *, is_durable: bool, max_size: int) -> None:
        """Apply the settings of a reload. ``is_durable`` stays as it was, because a write may be under way."""
        self._max_size = max_size
        if is_durable != self._is_durable:
            self._logger.warning("the change of the storage's 'fsync' takes effect at the next restart")

    def recovered(self) -> Sequence[Entry]:
        entries, self._recovered = self._recovered, []
        return entries

    def add(self, entry: Entry) -> asyncio.Future[None] | None:
        assert entry.payload is not None
        self._record_number += 1
        entry.number = self._record_number
        record = encode_record(entry.number, entry.payload)
        if not self._is_durable:
            self._write_now(entry, record)
            return None
        written: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._pending.append((entry, record, written))
        if self._writer is None:
            self._writer = asyncio.get_running_loop().create_task(self._write_pending(), name="telemetry queue")
        return written

    def load(self, entry: Entry) -> Payload | None:
        segment, offset, length = self._locations[entry.number]
        try:
            record = os.pread(segment.descriptor, length, offset)
        except OSError as error:
            details = {"file": str(segment.path), "error": error.strerror}
            self._logger.error("a payload in the queue has become unreadable", extra=details)  # noqa: TRY400
            return None
        payload = decode_record(record, self._signal)
        if payload is None:
            self._logger.error("a payload in the queue has become unreadable", extra={"file": str(segment.path)})
        return payload

    def finish(self, entries: Iterable[Entry]) -> None:
        by_segment: dict[int, tuple[Segment, list[int]]] = {}
        for entry in entries:
            segment, _, length = self._locations.pop(entry.number)
            if entry.payload is not None:
                self._cached_bytes -= length
            segment.open.discard(entry.number)
            by_segment.setdefault(id(segment), (segment, []))[1].append(entry.number)
        for segment, numbers in by_segment.values():
            if segment.open or segment is self._active:
                self._mark_done(segment, numbers)
            else:
                self._remove_segment(segment)

    async def close(self) -> None:
        if self._writer is not None:
            await asyncio.wait([self._writer])
        self._release()

    def _release(self) -> None:
        for segment in self._segments():
            os.close(segment.descriptor)
        self._locations.clear()
        self._active = None
        self._lock.release()

    def _segments(self) -> list[Segment]:
        segments = {id(segment): segment for segment, _, _ in self._locations.values()}
        if self._active is not None:
            segments[id(self._active)] = self._active
        return list(segments.values())

    # writing

    async def _write_pending(self) -> None:
        """Write the pending records in groups until none is left."""
        try:
            while self._pending:
                group, self._pending = self._pending, []
                data = b"".join(record for _, record, _ in group)
                try:
                    self._check_size(len(data))
                    segment = self._active if self._active_has_room() else None
                    if segment is None:
                        segment = self._activate_segment(*await asyncio.to_thread(self._create_segment_file))
                    await asyncio.to_thread(_append, segment.descriptor, data, segment.size, is_durable=True)
                except OSError as error:
                    for _, _, written in group:
                        written.set_exception(self._refusal(error))
                else:
                    for entry, record, written in group:
                        self._register_record(segment, entry, len(record))
                        written.set_result(None)
        finally:
            self._writer = None

    def _write_now(self, entry: Entry, record: bytes) -> None:
        try:
            self._check_size(len(record))
            segment = self._active if self._active_has_room() else None
            if segment is None:
                segment = self._activate_segment(*self._create_segment_file())
            _append(segment.descriptor, record, segment.size, is_durable=False)
        except OSError as error:
            raise self._refusal(error) from error
        self._register_record(segment, entry, len(record))

    def _check_size(self, length: int) -> None:
        """Raise ``OSError`` if ``length`` more bytes would exceed ``max_size`` even without a drained segment."""
        if self._max_size and self._stored_bytes + length > self._max_size:
            if self._active is not None and not self._active.open:
                self._remove_segment(self._active)
            if self._stored_bytes + length > self._max_size:
                raise OSError(errno.EFBIG, f"it would exceed the storage's max_size of {self._max_size} bytes")

    def _refusal(self, error: OSError) -> RefusedError:
        """Convert a disk write error to a retryable ``RefusedError``, and try to free space if the disk is full.

        Only the first of consecutive failures is logged.
        """
        text = f"the queue in {self._directory} cannot be written: {error.strerror}"
        if not self._is_failing:
            self._is_failing = True
            self._logger.error("%s; senders are refused until it can", text)
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            try:
                self._make_room()
            except OSError as failure:
                text += f", and no room can be made: {failure.strerror}"
        return RefusedError(text)

    def _make_room(self) -> None:
        """Delete the files whose readable records have all been sent."""
        if self._active is not None and not self._active.open:
            self._remove_segment(self._active)
        for path in self._directory.glob("*.damaged"):
            with path.open("rb") as file:
                is_sent = not is_foreign(file.read(HEAD_BYTES)) and path.stat().st_nlink == 1
            if is_sent:
                path.unlink()
                self._logger.warning("%s was deleted to make room", path)

    def _register_record(self, segment: Segment, entry: Entry, length: int) -> None:
        self._is_failing = False
        self._locations[entry.number] = (segment, segment.size, length)
        segment.open.add(entry.number)
        segment.size += length
        self._stored_bytes += length
        if self._cached_bytes + length > CACHED_BYTES:
            entry.payload = None
        else:
            self._cached_bytes += length

    def _active_has_room(self) -> bool:
        active = self._active
        return active is not None and active.size < (SEGMENT_BYTES if active.open else SPARE_BYTES)

    def _create_segment_file(self) -> tuple[Path, int]:
        """Create the next segment file, and return its path and descriptor."""
        path = self._directory / f"{self._file_number + 1:012d}.queue"
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        try:
            _append(descriptor, head(self._signal), 0, is_durable=self._is_durable)
            if self._is_durable:
                fsync_dir(self._directory)
        except OSError:
            os.close(descriptor)
            path.unlink()
            raise
        return path, descriptor

    def _activate_segment(self, path: Path, descriptor: int) -> Segment:
        """Make a newly created file the active segment, and remove the previous one if it is drained."""
        self._file_number += 1
        previous, self._active = self._active, Segment(path, descriptor, HEAD_BYTES)
        if previous is not None and not previous.open:
            self._remove_segment(previous)
        return self._active

    def _mark_done(self, segment: Segment, numbers: list[int]) -> None:
        segment.unsaved += numbers
        data = encode_done(segment.unsaved)
        try:
            descriptor = os.open(
                segment.path.with_suffix(".done"), os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600
            )
            try:
                written = os.write(descriptor, data)
            finally:
                os.close(descriptor)
        except OSError as error:
            self._logger.warning("what was sent cannot be noted, it may be sent again: %s", error.strerror)
            return
        if written == len(data):
            segment.unsaved.clear()

    def _remove_segment(self, segment: Segment) -> None:
        os.close(segment.descriptor)
        self._stored_bytes -= segment.size - HEAD_BYTES
        # The .done file goes first: left behind, it would be applied to a later segment of the same name.
        try:
            segment.path.with_suffix(".done").unlink(missing_ok=True)
            segment.path.unlink(missing_ok=True)
        except OSError as error:  # as on a disk that has turned read-only
            self._logger.warning("what was sent cannot be deleted, it may be sent again: %s", error)
        if segment is self._active:
            self._active = None

    # recovery at startup

    def _recover(self, original: Path | None) -> None:
        # Numbers are reused after a restart, so a .done file without a segment would mark new requests as sent.
        for done_path in list(self._directory.glob("*.done")):
            if not done_path.with_suffix(".queue").exists():
                done_path.unlink()
        if original is not None:
            resume(original.parent, self._directory, self._logger)
        self._recovered = self._read_segments(presence.entries(self._directory, "*.queue"))
        if original is not None:
            self._recovered += self._read_segments(
                take_over(original, self._directory, self._convert_collector_queue, self._logger)
            )
        if self._recovered:
            self._logger.info("%d requests of an earlier run wait in the queue", len(self._recovered))

    def _convert_collector_queue(self, database: Database, staging: Path) -> str:
        """Write the Collector's requests as segments that follow the existing ones."""
        numbered = enumerate(queued_requests(database, self._signal), self._record_number + 1)
        records = (encode_record(number, payload) for number, payload in numbered)
        count = 0
        for file_number, first in enumerate(records, self._file_number + 1):
            data = bytearray(head(self._signal))
            for record in chain([first], records):
                data += record
                count += 1
                if len(data) >= SEGMENT_BYTES:
                    break
            write_atomic(staging / f"{file_number:012d}.queue", bytes(data))
        return f"{count} queued requests"

    def _read_segments(self, files: list[Path]) -> list[Entry]:
        entries: list[Entry] = []
        for path in files:
            self._file_number = max(self._file_number, int(path.stem) if path.stem.isdigit() else 0)
            try:
                entries += self._read_segment(path, is_last=path is files[-1])
            except OSError as error:
                self._logger.error("%s cannot be read and is left aside: %s", path, error.strerror)  # noqa: TRY400 - a traceback adds nothing
        return entries

    def _read_segment(self, path: Path, *, is_last: bool) -> list[Entry]:
        data = path.read_bytes()
        done_path = path.with_suffix(".done")
        done = decode_done(done_path.read_bytes()) if done_path.exists() else set()
        if is_foreign(data):
            self._set_aside(path, "it was written by another version")
            done_path.unlink(missing_ok=True)
            path.unlink()
            return []
        regions = list(scan(data))
        damages = [region for region in regions if isinstance(region, Damage)]
        if is_last and damages and regions[-1] is damages[-1]:
            # A torn write at the end. It was never acknowledged, so nothing is lost.
            os.truncate(path, damages.pop().offset)
        if damages:
            self._set_aside(path, f"{sum(damage.length for damage in damages)} bytes of it are damaged")
        segment = Segment(path, os.open(path, os.O_RDWR | os.O_CLOEXEC), len(data))
        self._stored_bytes += segment.size - HEAD_BYTES
        entries = []
        for region in regions:
            if isinstance(region, Damage):
                continue
            self._record_number = max(self._record_number, region.number)
            payload = None
            if region.number not in done:
                payload = decode_record(data[region.offset : region.offset + region.length], self._signal)
            if payload is None:
                continue
            entry = entry_of(payload, self._config, self._clock.monotonic())
            entry.number, entry.payload = region.number, None
            self._locations[region.number] = (segment, region.offset, region.length)
            segment.open.add(region.number)
            entries.append(entry)
        if not entries:
            self._remove_segment(segment)
        return entries

    def _set_aside(self, path: Path, reason: str) -> None:
        """Hard-link a corrupt segment file as ``*.damaged``, so that it can be inspected later, and log ``reason``."""
        damaged_path = path.with_suffix(".damaged")
        damaged_path.unlink(missing_ok=True)
        os.link(path, damaged_path)
        for old in sorted(self._directory.glob("*.damaged"))[:-MAX_DAMAGED]:
            old.unlink()
        self._logger.error("%s: %s; kept as %s, the rest is used", path, reason, damaged_path.name)


def _append(descriptor: int, data: bytes, offset: int, *, is_durable: bool) -> None:
    """Append ``data`` to a file whose end is at ``offset``. Either all of it is written, or none.

    With ``is_durable``, the data is also synced to disk.
    """
    view, position = memoryview(data), offset
    try:
        while view:
            written = os.pwrite(descriptor, view, position)
            view, position = view[written:], position + written
        if is_durable:
            os.fdatasync(descriptor)
    except OSError:
        os.ftruncate(descriptor, offset)
        raise
