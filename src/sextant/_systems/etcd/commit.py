"""Group commit: all pending writes are made durable together, in submission order.

A commit takes three steps: ``submit`` queues it, ``_write`` hands a batch to the disk, ``_acknowledge`` makes the batch
visible and answers its writers.
"""

import asyncio
import queue
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from sextant._systems.etcd.compaction_queue import Garbage
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.errors import LogFailedError, Reason, RefusedError
from sextant._systems.etcd.log import Log, LogBatch, LogSize, rows_of
from sextant._systems.etcd.mvcc import Commit
from sextant._systems.etcd.stats import StoreStats

MAX_BATCH_BYTES: Final = 4 << 20
MAX_BATCH_ROWS: Final = 2000
MAX_QUEUED_BYTES: Final = 64 << 20
GARBAGE_SLICE: Final = 500
GARBAGE_EVERY: Final = 8
MAX_AWAITED: Final = 128
AWAITED_SECONDS: Final = 0.002
MAX_SKIPPED: Final = 64


type Settle = Callable[[StoreError | None], None]
"""A write's completion callback. It must not raise.

It is called once on the event loop, with the error, or with None if the write is durable and visible.
"""


@dataclass(slots=True)
class Changes:
    """The additional changes that a write commits besides its own key events, such as lease changes."""

    earlier: Sequence[Commit] = ()
    """Revisions that precede the write's own. All are committed atomically."""
    granted: tuple[int, int] | None = None
    revoked: int = 0
    compact_revision: int = 0
    meta: Mapping[str, int] = field(default_factory=dict)
    documents: Mapping[str, bytes] = field(default_factory=dict)


class Entry:
    """An entry in the group commit queue: a write, or a maintenance ``job`` on the log.

    A job runs exclusively, after the earlier entries.
    """

    __slots__ = ("changes", "commit", "job", "settle", "size")

    def __init__(
        self,
        settle: Settle,
        commit: Commit | None = None,
        size: int = 0,
        changes: Changes | None = None,
        job: Callable[[], LogSize] | None = None,
    ) -> None:
        self.settle = settle
        self.commit = commit
        self.size = size
        self.changes = changes
        self.job = job


def settling(future: asyncio.Future[None]) -> Settle:
    """Return a completion callback that resolves ``future``. The write proceeds even if its waiter is cancelled."""

    def settle(error: StoreError | None) -> None:
        if future.done():
            return
        if error is None:
            future.set_result(None)
        else:
            future.set_exception(error)
            # whoever has stopped waiting needs no word of it; on_failure has told the process
            future.exception()

    return settle


class CommitDelay:
    """Adaptive commit delay: decides whether to hold a batch briefly so that more writers can share its fsync.

    It waits for the writers that were just acknowledged to write again. One fsync for all writers, instead of one for
    each half, raises throughput by up to 50%. If no writer returns within ``AWAITED_SECONDS``, a growing number of
    batches skip the wait, until a wait pays off again.
    """

    def __init__(self) -> None:
        self._writers = 0
        self._expected = 0
        self._to_skip = 0
        self._penalty = 1

    def answered(self, writers: int, queued: int) -> None:
        """Record the end of a commit: ``writers`` writes were just acknowledged, and ``queued`` more are waiting.

        Their sum is the number of writers that the next batch may wait for.
        """
        self._writers = writers + queued
        if self._to_skip:
            self._to_skip -= 1
        elif writers + queued <= MAX_AWAITED:
            # beyond that the loop is busy with them while the last batch is synced
            self._expected = writers + queued

    @property
    def share(self) -> int:
        """The number of queued writes at which a batch is written without waiting for more.

        With many writers it is half of them, so that the disk syncs one half while the event loop serves the other.
        """
        return max(self._writers // 2, MAX_AWAITED)

    def is_worth_waiting(self, queued: int) -> bool:
        return queued < self._expected

    def ended(self, *, in_vain: bool) -> None:
        """Record that the commit delay is over. ``in_vain`` means that waiting for more writers did not pay off."""
        if in_vain:
            self._to_skip = self._penalty
            self._penalty = min(self._penalty * 2, MAX_SKIPPED)
        elif self._expected > 1:
            self._penalty = 1
        self._expected = 0


class GroupCommit:
    """The group commit queue and the thread that writes the log.

    ``on_durable`` runs on the loop with each batch's changes, in order, and makes them visible. After a failed commit,
    all queued entries fail and new ones are rejected, since they may depend on the lost write.
    """

    def __init__(
        self,
        log: Log,
        on_durable: Callable[[Sequence[Commit], Sequence[Changes]], None],
        garbage: Garbage,
        on_failure: Callable[[LogFailedError], None],
        measures: StoreStats,
    ) -> None:
        self._log = log
        self._on_durable = on_durable
        self._garbage = garbage
        self._compact_revision = 0
        self._on_failure = on_failure
        self._stats = measures
        self._queue: deque[Entry] = deque()
        self._queued_bytes = 0
        self._batches = 0
        self._in_flight: list[Entry] | None = None
        self._is_scheduled = False
        self._delay = CommitDelay()
        self._wait: asyncio.TimerHandle | None = None
        self._is_deleting = False
        self._is_preparing = False
        self._idle = asyncio.Event()
        self._idle.set()
        self._error: StoreError | None = None
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._writer: threading.Thread | None = None
        self.size = LogSize(0, 0)
        self.is_held = False
        """Whether a large revision is being made, so that no other revision may be evaluated."""

    @property
    def error(self) -> StoreError | None:
        """The error that stopped the queue, or None while it accepts writes."""
        return self._error

    @property
    def queued(self) -> int:
        """How many accepted writes are not durable yet."""
        return len(self._queue) + len(self._in_flight or ())

    @property
    def has_garbage(self) -> bool:
        """Whether compacted rows await deletion. After a stop, deletion resumes when the store is reopened."""
        return self._error is None and self._garbage.is_due(self._compact_revision)

    @property
    def is_collecting(self) -> bool:
        """Whether compacted rows await deletion or are being deleted."""
        return self._is_deleting or self.has_garbage

    def collect(self, compact_revision: int) -> None:
        """Delete the rows made obsolete by ``compact_revision``, in slices interleaved with writes."""
        self._compact_revision = compact_revision
        if self.has_garbage:
            self.schedule()

    def start(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._writer = threading.Thread(target=self._run_jobs, name="store-writer", daemon=True)
        self._writer.start()
        if self._log.begun >= 0:
            self._loop.add_reader(self._log.begun, self._on_kernel_written)

    async def stop(self) -> None:
        """Reject new entries, commit the queued ones and stop the thread. Idempotent, and safe before start."""
        if self._error is None:
            self._error = RefusedError(Reason.STOPPED)
        await self._idle.wait()
        if self._writer is not None and self._loop is not None:
            if self._log.begun >= 0:
                # uvloop returns None here, and compiled code would insist on the declared bool
                remove_reader: Callable[[int], object] = self._loop.remove_reader
                remove_reader(self._log.begun)
            self._jobs.put(None)
            await self._loop.run_in_executor(None, self._writer.join)
            self._writer = None

    @property
    def is_clear(self) -> bool:
        """Whether the queue accepts another entry: it is not stopped, full or held."""
        return self._error is None and self._queued_bytes <= MAX_QUEUED_BYTES and not self.is_held

    def check(self) -> None:
        """Raise a ``StoreError`` if the commit queue is stopped or full, and so cannot accept another entry."""
        if self._error is not None:
            raise self._error
        if self._queued_bytes > MAX_QUEUED_BYTES:
            raise RefusedError(Reason.TOO_MANY_REQUESTS)

    # the way of a commit

    def submit(self, entry: Entry) -> None:
        """Queue an entry for the next group commit.

        It does not test whether the queue is stopped or full, so the caller must have called ``check`` in the same
        event loop iteration.
        """
        self._queue.append(entry)
        self._queued_bytes += entry.size
        if len(self._queue) >= self._delay.share and self._in_flight is None and self._loop is not None:
            # the disk works while the loop takes the rest in
            self._idle.clear()
            self._write()
        else:
            self.schedule()

    def _write(self) -> None:
        self._is_scheduled = False
        if self._in_flight is not None:
            return
        if self._wait is not None:
            self._wait.cancel()
            self._wait = None
        self._delay.ended(in_vain=False)
        if self._queue and (job := self._queue[0].job) is not None:
            self._in_flight = [self._queue.popleft()]
            self._jobs.put(partial(self._write_on_thread, job))
            return
        entries, batch = self._next_batch()
        if self.has_garbage and (not entries or self._batches % GARBAGE_EVERY == 0):
            batch.deleted_rows = self._garbage.take(self._compact_revision, GARBAGE_SLICE)
        self._in_flight = entries
        if batch.is_empty:
            assert self._loop is not None
            self._loop.call_soon(self._acknowledge, self.size)
            return
        self._batches += 1
        self._stats.batch_began()
        self._is_deleting = bool(batch.deleted_rows)
        try:
            kernel_writes = self._log.begin(batch)
        except Exception:  # noqa: BLE001 - the thread meets it too, and every entry fails with it
            kernel_writes = False
        if not kernel_writes:
            self._jobs.put(partial(self._write_on_thread, partial(self._log.commit, batch)))

    def _acknowledge(self, result: LogSize | Exception) -> None:
        entries = self._in_flight or []
        self._in_flight = None
        self._is_deleting = False
        self._stats.batch_ended()
        if not isinstance(result, LogSize):
            self._fail_all(entries, result)
            return
        self._stats.committed += len(entries)
        self.size = result
        self._delay.answered(len(entries), len(self._queue))
        if self._queue and not self._is_scheduled and not self._delay.is_worth_waiting(len(self._queue)):
            self._write()  # the disk takes the next batch while this one is answered
        changes = [entry.changes for entry in entries if entry.changes is not None]
        self._on_durable(_commits_of(entries, changes), changes)
        for entry in entries:
            entry.settle(None)
        if self._queue or self.has_garbage:
            self.schedule()
        elif not self._is_busy():
            self._idle.set()

    def _fail_all(self, entries: list[Entry], result: Exception) -> None:
        error = LogFailedError(f"{type(result).__name__}: {result}")
        error.__cause__ = result
        self._error = error
        failed = [*entries, *self._queue]
        self._queue.clear()
        self._queued_bytes = 0
        self._stats.failed += len(failed)
        self._on_failure(error)
        for entry in failed:
            entry.settle(error)
        self._idle.set()

    # when a batch goes, and what is in it

    def schedule(self) -> None:
        """Schedule a log write for the queued entries and for the deletion of compacted rows.

        Entries submitted in this event loop iteration join the same batch.
        """
        if self._is_busy() or self._loop is None:
            return
        self._idle.clear()
        if self._queue and self._delay.is_worth_waiting(len(self._queue)):
            if self._wait is None:
                self._wait = self._loop.call_later(AWAITED_SECONDS, self._stop_waiting)
            return
        self._is_scheduled = True
        self._loop.call_soon(self._write)

    def _stop_waiting(self) -> None:
        self._wait = None
        self._delay.ended(in_vain=True)
        self.schedule()

    def _is_busy(self) -> bool:
        return self._is_scheduled or self._in_flight is not None

    def _next_batch(self) -> tuple[list[Entry], LogBatch]:
        entries: list[Entry] = []
        batch = LogBatch()
        size = 0
        share = self._delay.share
        while self._queue and size < MAX_BATCH_BYTES and len(batch.rows) < MAX_BATCH_ROWS and len(entries) < share:
            if self._queue[0].job is not None:
                break
            entry = self._queue.popleft()
            entries.append(entry)
            size += entry.size
            if entry.changes is not None:
                _add_changes(batch, entry.changes)
            if entry.commit is not None:
                batch.rows += rows_of(entry.commit)
        self._queued_bytes -= size
        return entries, batch

    # the two writers: the kernel, and a thread for what the kernel cannot do alone

    def _on_kernel_written(self) -> None:
        result = _outcome(self._log.finish)
        self._acknowledge(result)
        if isinstance(result, LogSize):
            self._log.acknowledged()
            if self._log.is_short and not self._is_preparing:
                self._is_preparing = True
                self._jobs.put(self._prepare)

    def _run_jobs(self) -> None:
        """The writer thread's loop, for work that cannot use asynchronous I/O."""
        while (job := self._jobs.get()) is not None:
            job()

    def _write_on_thread(self, job: Callable[[], LogSize]) -> None:
        assert self._loop is not None
        result = _outcome(job)
        self._loop.call_soon_threadsafe(self._acknowledge, result)
        if isinstance(result, LogSize):
            self._log.acknowledged()
            if self._log.is_short:
                self._log.prepare()

    def _prepare(self) -> None:
        self._log.prepare()
        self._is_preparing = False


def _outcome(job: Callable[[], LogSize]) -> LogSize | Exception:
    try:
        return job()
    except Exception as exc:  # noqa: BLE001 - every entry fails with it
        return exc


def _commits_of(entries: Sequence[Entry], changes: Sequence[Changes]) -> list[Commit]:
    """Return the store revisions that the queue ``entries`` commit, in order.

    A write may contribute several. ``changes`` holds the entries' ``Changes``, which list those
    extra revisions.
    """
    if not any(change.earlier for change in changes):
        return [entry.commit for entry in entries if entry.commit is not None]
    commits: list[Commit] = []
    for entry in entries:
        commits += entry.changes.earlier if entry.changes is not None else ()
        commits += [entry.commit] if entry.commit is not None else []
    return commits


def _add_changes(batch: LogBatch, changes: Changes) -> None:
    for commit in changes.earlier:
        batch.rows += rows_of(commit)
    if changes.granted is not None:
        batch.granted.append(changes.granted)
    if changes.revoked:
        batch.revoked.append(changes.revoked)
    if changes.compact_revision:
        batch.meta["compact_revision"] = changes.compact_revision
    batch.meta |= changes.meta
    batch.documents |= changes.documents
