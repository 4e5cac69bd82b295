"""The write-ahead log (WAL), which is also the only copy of the data: a directory of append-only segment files.

A commit is one write and one sync of the active segment, into preallocated blocks, so no file system metadata needs
syncing. Mostly obsolete segments are merged with their neighbours in the background. The format is described in
``docs/format/store.md``.
"""

import errno
import os
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockFile, fsync_dir, make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.linux.aio import DurableWriter
from sextant._shared.foundation.platform.files import recover_replaced, replace_open, truncate
from sextant._shared.foundation.syscalls import fdatasync
from sextant._systems.etcd.disk.appender import FULL_DISK, Appender, settle_tail
from sextant._systems.etcd.disk.commit_mark import CommitMark
from sextant._systems.etcd.disk.defragmentation import NO_ROW, rewrite, view_of
from sextant._systems.etcd.disk.filesystems import refuse_network, supports_async_overwrite
from sextant._systems.etcd.disk.frame import (
    HEAD_BYTES,
    SLICE_ROWS,
    Frame,
    decode_rows,
    encode_frame,
    encode_rows,
    finish_frame,
    row_slices,
)
from sextant._systems.etcd.disk.key_index import KeyIndex
from sextant._systems.etcd.disk.ledger import (
    Ledger,
    LedgerChange,
    change_of,
    decode_change,
    encode_change,
    new_identity,
)
from sextant._systems.etcd.disk.segment import (
    HEADER_BYTES,
    OLDER_STORE,
    OVERFLOW_VERSION,
    SCRATCH_PREFIX,
    VERSION,
    Header,
    OpenFile,
    Segment,
    new_salt,
    open_segment,
)
from sextant._systems.etcd.engine import KeyValue
from sextant._systems.etcd.errors import CorruptLogError, DiskFullError, Reason, RefusedError
from sextant._systems.etcd.log import CHANGES_BYTES, Contents, LogBatch, LogSize, Row
from sextant._systems.etcd.mvcc import MAX_SUB, SUB_BITS, stored_id
from sextant._systems.etcd.ranges import is_in_range

SEGMENT_BYTES: Final = 16 << 20
"""The segment size beyond which a new segment is started."""
MAX_ASYNC_FRAME_BYTES: Final = 4 << 20
"""The largest frame written with asynchronous I/O. Larger ones go to the writer thread."""
_RUN_GAP: Final = 8
_EARLY_END_BYTES: Final = 1 << 20
_EARLY_END_SHARE: Final = 32
_LIVE_PER_HELD_BYTE: Final = 20
"""Freeing held tombstones takes a rewrite of all live rows, so it waits until they amount to 5 % of those."""


class Durability(Enum):
    """When a commit is acknowledged: ``FULL`` once on disk, ``RELAXED`` once in the page cache.

    A power loss may lose ``RELAXED`` commits.
    """

    FULL = "full"
    RELAXED = "relaxed"


@dataclass(frozen=True, slots=True)
class FileOptions:
    """Settings of the log's segment files."""

    durability: Durability = Durability.FULL
    allow_network_file_system: bool = False


class PendingWrite(NamedTuple):
    """A frame whose asynchronous write is in progress, and its rows."""

    frame: bytearray
    rows: Sequence[Row]


class SegmentLog:
    """The segmented log in one directory, locked by one process at a time."""

    def __init__(self, directory: Path, options: FileOptions | None = None) -> None:
        self._directory = directory
        self._options = options or FileOptions()
        self._lock = LockFile(directory / "lock", locks_folder=True)
        self._mark = CommitMark(directory / "mark")
        self._writer: DurableWriter | None = None
        # device and number of the directory since it was opened first
        self._place: tuple[int, int] | None = None
        # held while the list of files changes, or what is noted of one
        self._files = threading.Lock()
        # held by whoever replaces files
        self._rewriting = threading.Lock()
        # held by whoever extends or reads the index
        self._indexing = threading.Lock()
        self._forget()

    def _forget(self) -> None:
        self._index = KeyIndex()
        self._segments: list[Segment] = []
        self._ledger = Ledger()
        self._is_read = False
        # the number of the next frame
        self._next = 1
        # of the newest file
        self._appender: Appender | None = None
        # what the system is writing by itself
        self._begun = PendingWrite(bytearray(), ())
        # where the newest file ends and the next one begins
        self._limit = 0
        # what was dead before this row was written has been dropped
        self._swept = 0
        # rows dropped since files began to be replaced
        self._dropped: list[Sequence[int]] = []
        # why relaxed writes may be in memory alone: no other sync would tell. The log must be opened again
        self._lost: OSError | None = None
        self._size = LogSize(0, 0)

    # opening

    def open(self) -> None:
        if not self._options.allow_network_file_system:
            refuse_network(self._directory)
        make_dir(self._directory)
        self._lock.acquire()
        self._forget()
        try:
            self._check_place()
            self._remove_unfinished()
            self._open_files()
            self._measure()
            if self._is_full and supports_async_overwrite(self._directory):
                self._writer = durable_writer()
        except BaseException as exc:
            self.close()
            if isinstance(exc, OSError):
                exc.filename = exc.filename or str(self._directory)
            raise

    def close(self) -> None:
        """Close the files and release the lock. Idempotent."""
        with self._rewriting:
            self._forget()
        if self._writer is not None:
            self._writer.close()
            self._writer = None
        self._mark.close()
        self._lock.release()

    def _check_place(self) -> None:
        """Raise if the directory has been moved, since its old path may now hold another store's files."""
        found = self._directory.stat()
        self._place = self._place or (found.st_dev, found.st_ino)
        if self._place != (found.st_dev, found.st_ino):
            raise OSError(errno.ESTALE, "the store that was open here was moved away", str(self._directory))

    def _remove_unfinished(self) -> None:
        recover_replaced(self._directory)
        for path in self._directory.glob("*.new"):
            path.unlink()
        for path in self._directory.glob(f"{SCRATCH_PREFIX}*"):
            if path.is_dir():
                # whoever asked for a snapshot may have gone, and it is still being written
                remove_tree(path, ignore_errors=True)
            else:
                path.unlink(missing_ok=True)

    def _open_files(self) -> None:
        """Open the segments. Those that a merge replaced are removed only once all are known to belong together."""
        replaced: list[Path] = []
        for path in presence.entries(self._directory, "*.log"):
            segment = open_segment(path)
            if self._segments and self._segments[-1].header.has_replaced(segment.header):
                # a crash came before its removal
                replaced.append(path)
            else:
                check_neighbour(segment, self._segments)
                self._segments.append(segment)
        for path in replaced:
            path.unlink()
        fsync_dir(self._directory)
        if self._segments:
            self._recover(self._segments[-1])
            return
        if self._mark.read():
            raise CorruptLogError(
                f"the log in {self._directory} is gone, but {self._mark.path} says that there was one"
            )
        self._ledger.meta |= new_identity()
        self._begin_segment(1, int.from_bytes(os.urandom(4), "big"))

    def _recover(self, newest: Segment) -> None:
        """Find the end of the log, and load the metadata with which the newest segment starts."""
        first = last = None
        for frame in newest.verified(newest.size) if newest.is_sealed else newest.frames(newest.size):
            _, change = decode_rows(frame)
            if change:
                self._ledger.apply(decode_change(change))
            first, last = first or frame, frame
        if not self._ledger.meta or first is None or last is None:
            raise CorruptLogError(
                f"{newest.path} is damaged, or files after it are missing: it begins without settings"
            )
        self._next = newest.header.next or last.number + 1
        self._check_mark(newest)
        if not newest.is_sealed:
            if not newest.header.is_relaxed:
                self._check_tail(newest, last.end)
            room = settle_tail(newest, last)
            newest.size = last.end
            self._limit = first.end + SEGMENT_BYTES
            self._appender = Appender(newest.path, newest.file, last.end, room)
        if newest.is_sealed or newest.header.is_relaxed == self._is_full:
            self._begin_segment(newest.number + 1, newest.header.store)

    def _check_mark(self, newest: Segment) -> None:
        marked = self._mark.read()
        if marked >= self._next:
            raise CorruptLogError(
                f"write {marked} was acknowledged, but the log ends with write {self._next - 1}: {newest.path} is "
                f"damaged, "
                f"or older than {self._mark.path}. If it was put back on purpose, remove that file"
            )

    def _check_tail(self, newest: Segment, end: int) -> None:
        """Raise CorruptLogError if the last segment ``newest`` has valid frames after the unreadable offset ``end``.

        Each frame is synced before the next is written, so a crash can tear only the last, unacknowledged one.
        """
        if newest.has_frame_after(end, self._next):
            raise CorruptLogError(f"{newest.path} is damaged at byte {end}: later writes can be read, this one cannot")

    # reading

    def meta(self) -> Mapping[str, int]:
        return dict(self._ledger.meta)

    def leases(self) -> list[tuple[int, int]]:
        return sorted(self._ledger.leases.items())

    def documents(self) -> Mapping[str, bytes]:
        return dict(self._ledger.documents)

    def size(self) -> LogSize:
        return self._size

    def rows(self) -> Iterator[Row]:
        expected = 1
        for segment in self._segments:
            self._check_number(segment, expected, segment.header.first)
            is_ended = segment.is_sealed or segment is self._segments[-1]
            end = HEADER_BYTES
            for frame in segment.verified(segment.size) if is_ended else segment.frames(segment.size):
                self._check_number(segment, expected, frame.number)
                rows, _ = decode_rows(frame)
                segment.add(frame.start, rows)
                yield from rows
                expected, end = frame.number + 1, frame.end
            expected = segment.header.next or expected
            segment.size = end
        self._is_read = True
        self._measure()

    def scan(self) -> Iterator[Row]:
        return self._between(0, 1 << 63)

    def read_at(self, key: bytes, range_end: bytes, revision: int) -> list[KeyValue]:
        return self.read_page(key, range_end, revision, sys.maxsize)[0]

    def read_page(self, key: bytes, range_end: bytes, revision: int, limit: int) -> tuple[list[KeyValue], int]:
        """Return the first ``limit`` keys of a range at ``revision``, and how many the range had."""
        with self._indexing:
            wanted, count = self._index_up_to(revision).versions(key, range_end, revision, limit)
        found: dict[bytes, Row] = {}
        for first, last in _runs(sorted(set(wanted.values()))):
            for row in self._between(first << SUB_BITS, (last + 1) << SUB_BITS):
                if row[1] in wanted and wanted[row[1]] == row.revision:
                    found[row[1]] = row
        # A row is missing only if a compaction has passed ``revision`` meanwhile, which the caller checks.
        return [found[name].kv for name in wanted if name in found], count

    def _index_up_to(self, revision: int) -> KeyIndex:
        while True:
            with self._files:
                index = self._index
                if index.revision >= revision:
                    return index
                self._index = placeholder = KeyIndex()  # if reading fails, half a revision is not kept
            index.add(self._between((index.revision + 1) << SUB_BITS, (revision + 1) << SUB_BITS), revision)
            with self._files:
                if self._index is placeholder:  # else a rewrite may have dropped the deletion of an indexed row
                    self._index = index

    def frames(self) -> Iterator[Frame]:
        """Yield every frame of a point-in-time view, verified and in order."""
        with self._files:
            self._check_open()
            found = [(segment, segment.size) for segment in self._segments]
        for segment, size in found:
            yield from segment.verified(size)

    def read_changes(self, key: bytes, range_end: bytes, first: int, last: int, max_rows: int) -> list[Row]:
        rows: list[Row] = []
        size = 0
        for row in self._between(first << SUB_BITS, (last + 1) << SUB_BITS):
            if not is_in_range(row.key, key, range_end):
                continue
            if (len(rows) >= max_rows or size >= CHANGES_BYTES) and row.revision != rows[-1].revision:
                break
            rows.append(row)
            size += len(row.key) + len(row.value)
        return rows

    def _between(self, low: int, high: int) -> Iterator[Row]:
        """Yield the rows with ids in the half-open range from ``low`` to ``high``, from a point-in-time view."""
        with self._files:
            self._check_open()
            found = [(segment, segment.size) for segment in self._segments if segment.overlaps(low, high)]
        for segment, size in found:
            for frame in segment.verified(size, segment.start_of(low)):
                for rows in row_slices(frame):
                    if stored_id(rows[0].id) >= high:
                        return
                    yield from (row for row in rows if low <= stored_id(row.id) < high)

    def _check_open(self) -> None:
        """Raise if the log failed to reopen, since it would appear empty."""
        if not self._segments:
            raise RefusedError(Reason.STOPPED)

    def _check_number(self, segment: Segment, expected: int, found: int) -> None:
        if found != expected:
            raise CorruptLogError(f"{segment.path}: write {expected} is missing from the log, {found} follows")

    # writing

    def commit(self, batch: LogBatch) -> LogSize:
        if not self._is_read:
            for _ in self.rows():
                pass
        change = change_of(batch)
        if batch.rows or change is not None:
            with translate_disk_full(self._directory):
                self._append(batch.rows, change)
        if "compact_revision" in batch.meta:
            self._end_segment_early()
        if batch.deleted_rows:
            self._drop(sorted(batch.deleted_rows))
        return self._size

    def _end_segment_early(self) -> None:
        """Let the next write begin a segment, since compactions reclaim no space in the active one.

        One that is a negligible part of the log goes on, which bounds the number of files.
        """
        size = self._segments[-1].size
        if size >= max(_EARLY_END_BYTES, self._size.total // _EARLY_END_SHARE):
            self._limit = size

    def _append(self, rows: Sequence[Row], change: LedgerChange | None) -> None:
        if self._lost is not None:
            raise self._lost
        newest = self._segments[-1]
        version = OVERFLOW_VERSION if len(rows) > MAX_SUB and any(row.id < 0 for row in rows) else VERSION
        if newest.size >= self._limit or newest.version < version:
            ended = newest
            newest = self._begin_segment(ended.number + 1, ended.header.store, version)
            if ended.size < SEGMENT_BYTES:
                truncate(ended.file.descriptor, ended.size)  # its preallocated zeros
        frame = _encode_in_slices(
            newest.header.salt, self._next, rows, b"" if change is None else encode_change(change)
        )
        assert self._appender is not None
        self._appender.write(frame, durably=self._is_full)
        self._note(frame, rows, change)

    def _note(self, frame: bytearray, rows: Sequence[Row], change: LedgerChange | None = None) -> None:
        newest = self._segments[-1]
        with self._files:
            live = newest.live_bytes
            for start in range(0, len(rows), SLICE_ROWS):
                newest.add(newest.size, rows[start : start + SLICE_ROWS])
            newest.size += len(frame)
            self._next += 1
            if change is not None:
                self._ledger.apply(change)
            self._size = LogSize(self._size.total + len(frame), self._size.in_use + newest.live_bytes - live)

    @property
    def begun(self) -> int:
        return -1 if self._writer is None else self._writer.descriptor

    def begin(self, batch: LogBatch) -> bool:
        newest = self._segments[-1]
        if self._writer is None or not self._is_read or newest.size >= self._limit or not batch.has_only_rows:
            return False
        if len(batch.rows) > MAX_SUB:
            return False  # it may need a segment of another version
        assert self._appender is not None
        frame = encode_frame(newest.header.salt, self._next, batch.rows)
        self._begun = PendingWrite(frame, batch.rows)
        return self._appender.begin(self._writer, frame)

    def finish(self) -> LogSize:
        assert self._writer is not None
        assert self._appender is not None
        with translate_disk_full(self._directory):
            self._writer.finish()
        self._appender.wrote(self._begun.frame)
        self._note(*self._begun)
        return self._size

    def acknowledged(self) -> None:
        if self._is_full:
            self._mark.write(self._next - 1)

    @property
    def is_short(self) -> bool:
        size = self._segments[-1].size
        return self._appender is not None and self._appender.is_short and size < self._limit

    def prepare(self) -> None:
        if self._appender is not None:
            self._appender.prepare(self._limit)

    def _begin_segment(self, number: int, store: int, version: int = VERSION) -> Segment:
        self._check_place()
        self._sync_relaxed()
        path = self._directory / f"{number:08}.log"
        fresh = path.with_suffix(".new")
        fresh.unlink(missing_ok=True)
        header = Header(new_salt(), store, int(not self._is_full), self._next)
        file = OpenFile(fresh, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        content = header.encode(version) + encode_frame(header.salt, self._next, (), self._ledger.encode())
        appender = Appender(fresh, file, 0, 0)
        appender.write(bytearray(content), durably=False)
        fdatasync(file.descriptor)
        fresh.replace(path)
        fsync_dir(self._directory)
        segment = Segment(path, header, file, len(content), version)
        with self._files:
            self._segments.append(segment)
            self._next += 1
            self._appender = appender
            self._limit = len(content) + SEGMENT_BYTES
            self._measure()
        return segment

    def _drop(self, rows: Sequence[int]) -> None:
        with self._files:
            for segment in self._segments:
                segment.drop(rows)
            # overflow rows sort first, the latest of them at the very start
            self._swept = max(self._swept, stored_id(rows[0]) + 1, stored_id(rows[-1]) + 1)
            if self._rewriting.locked():
                self._dropped.append(rows)
            self._measure()

    def _measure(self) -> None:
        live = sum(segment.live_bytes for segment in self._segments)
        self._size = LogSize(sum(segment.size for segment in self._segments), HEADER_BYTES + live)

    def _sync_relaxed(self) -> None:
        """Fsync writes made with relaxed durability, before other files depend on them.

        Not needed with full durability.
        """
        if self._lost is not None:
            raise self._lost
        if self._segments and not self._is_full:
            try:
                fdatasync(self._segments[-1].file.descriptor)
            except OSError as exc:
                self._lost = exc
                raise

    @property
    def _is_full(self) -> bool:
        return self._options.durability is Durability.FULL

    # keeping it small

    def checkpoint(self) -> bool:
        """Rewrite one mostly obsolete segment without its obsolete rows, and return whether there was one.

        Adjacent segments that fit into the same file are merged with it.
        """
        with self._rewriting:
            closed = self._segments[:-1] if self._is_read else []
            wasteful = compaction_candidate(closed, self._swept)
            if wasteful is not None:
                self._replace(neighbours(closed, wasteful))
        return wasteful is not None

    def defragment(self) -> LogSize:
        """Rewrite the log without its obsolete rows. A crash leaves either the old or the new segments intact."""
        with self._rewriting, translate_disk_full(self._directory):
            self._begin_segment(self._segments[-1].number + 1, self._segments[-1].header.store)
            at = 0
            while at < len(self._segments) - 1:
                run = neighbours(self._segments[:-1], at)
                at = self._segments.index(run[0]) + 1
                self._replace(run)
        return self._size

    def contents(self) -> Contents:
        with self._files:
            self._check_open()
            parts = [view_of(segment) for segment in self._segments]
            ledger = self._ledger

            def rows() -> Iterator[Row]:
                return chain.from_iterable(chain.from_iterable(part.rows() for part in parts))

            return Contents(dict(ledger.meta), dict(ledger.leases), dict(ledger.documents), rows)

    def _replace(self, run: Sequence[Segment]) -> None:
        """Replace a run of adjacent segments, not including the active one, with a single segment."""
        self._check_place()
        with self._files:
            at = self._segments.index(run[0])
            following = self._segments[at + len(run)].header.first
            forgets = min((segment.header.swept for segment in self._segments[:at]), default=NO_ROW)
            parts = [view_of(segment, forgets) for segment in run]
            swept = max(self._swept, min(segment.header.swept for segment in run))
            self._dropped.clear()
        # rows are only dropped because of others, which must not be lost after them
        self._sync_relaxed()
        path = run[0].path
        fresh = path.with_suffix(".new")
        try:
            rewritten = rewrite(parts, following, swept, fresh)
            replace_open(fresh, path)
        finally:
            fresh.unlink(missing_ok=True)
        fsync_dir(self._directory)
        rewritten.path = path
        with self._files:
            # of few rows: the loop may wait to write
            for rows in self._dropped:
                rewritten.drop(rows)
            self._segments[at : at + len(run)] = [rewritten]
            self._index = KeyIndex()
            self._measure()
        for old in run[1:]:
            old.path.unlink()


def _runs(revisions: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the first and last of each run of sorted revisions that lie so close that one read gets them sooner."""
    start = 0
    for at, revision in enumerate(revisions):
        if at + 1 == len(revisions) or revisions[at + 1] > revision + _RUN_GAP:
            yield revisions[start], revision
            start = at + 1


def _encode_in_slices(salt: int, number: int, rows: Sequence[Row], change: bytes) -> bytearray:
    """Encode a frame, and let other threads run meanwhile if it is large."""
    if len(rows) <= SLICE_ROWS:
        return encode_frame(salt, number, rows, change)
    frame = bytearray(HEAD_BYTES)
    for start in range(0, len(rows), SLICE_ROWS):
        frame += encode_rows(rows[start : start + SLICE_ROWS])
    frame += change
    return finish_frame(frame, salt, number, len(rows))


def durable_writer() -> DurableWriter | None:
    try:
        return DurableWriter(MAX_ASYNC_FRAME_BYTES)
    except OSError:
        # a thread can do it everywhere
        return None


def holds_store(directory: Path) -> bool:
    """Whether ``directory`` holds a log, or data that is converted to one on opening."""
    return bool(presence.entries(directory, "*.log")) or presence.exists(directory / OLDER_STORE)


@contextmanager
def translate_disk_full(directory: Path) -> Iterator[None]:
    try:
        yield
    except OSError as exc:
        if exc.errno in FULL_DISK:
            raise DiskFullError(f"{directory}: {exc.strerror}") from exc
        exc.filename = exc.filename or str(directory)
        raise


def check_neighbour(segment: Segment, before: Sequence[Segment]) -> None:
    """Check that ``segment`` is consistent with ``before``, the segments that precede it in the log.

    Raises:
        CorruptLogError: it belongs to another store, or an earlier segment is a stale copy with deleted rows.

    """
    if before and segment.header.store != before[0].header.store:
        raise CorruptLogError(f"{segment.path} belongs to another store than {before[0].path}")
    for other in before:
        if other.header.swept < segment.header.forgets:
            raise CorruptLogError(f"{other.path} is older than {segment.path}: an old copy was put in its place")


def compaction_candidate(segments: Sequence[Segment], swept: int) -> int | None:
    """Return the index of a log segment worth rewriting, or None if there is none.

    That is the first one that is more than half obsolete. Otherwise, if tombstones that cannot be dropped yet have
    piled up, it is the segment cleaned longest ago, whose obsolete rows keep them needed. ``swept`` is the row id
    up to which a rewrite would now drop obsolete rows; a segment already cleaned that far is not chosen.
    """
    for at, segment in enumerate(segments):
        if segment.size - HEADER_BYTES - segment.held_bytes > 2 * segment.live_bytes:
            return at
    held_bytes = sum(segment.held_bytes for segment in segments)
    if held_bytes * _LIVE_PER_HELD_BYTE <= sum(segment.live_bytes for segment in segments):
        return None
    oldest = min(range(len(segments)), key=lambda at: segments[at].header.swept)
    return oldest if segments[oldest].header.swept < swept else None


def neighbours(segments: Sequence[Segment], at: int) -> Sequence[Segment]:
    """Return the segment at index ``at`` and the adjacent segments that can be merged with it into one file."""
    sizes = [segment.live_bytes + segment.held_bytes for segment in segments]
    start, end = at, at + 1
    while start > 0 and sum(sizes[start - 1 : end]) <= SEGMENT_BYTES:
        start -= 1
    while end < len(segments) and sum(sizes[start : end + 1]) <= SEGMENT_BYTES:
        end += 1
    return segments[start:end]
