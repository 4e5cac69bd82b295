"""The Log interface: durable storage of rows, with no knowledge of keys or revisions."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from sextant._shared.foundation.tuples import maker
from sextant._systems.etcd.engine import EventType, KeyValue
from sextant._systems.etcd.mvcc import Commit, revision_of, row_id

PUT: Final = 0
TOMBSTONE: Final = 1
CHANGES_BYTES: Final = 32 << 20
"""How many bytes of keys and values ``read_changes`` returns at once, but for the rest of a revision."""
FILLER_KEY: Final = b"\0restored"
"""A placeholder key that never exists. A tombstone for it fills a revision that must contain a change."""


class Row(NamedTuple):
    """One put or delete of a key, as stored in the log. ``id`` encodes its revision and sub-revision."""

    id: int
    key: bytes
    value: bytes
    create_revision: int
    version: int
    lease: int
    kind: int

    @property
    def revision(self) -> int:
        return revision_of(self.id)

    @property
    def kv(self) -> KeyValue:
        number, key, value, create_revision, version, lease, _ = self
        return KeyValue(key, value, create_revision, revision_of(number), version, lease)


_row: Final = maker(Row)
_PUT_EVENT: Final = EventType.PUT


def rows_of(commit: Commit) -> list[Row]:
    revision, events = commit
    rows = []
    for sub, (kind, kv, _) in enumerate(events):
        key, value, created, _, version, lease = kv
        rows.append(
            _row((row_id(revision, sub), key, value, created, version, lease, PUT if kind is _PUT_EVENT else TOMBSTONE))
        )
    return rows


def tombstones(kvs: list[KeyValue], revision: int, first_sub: int) -> list[Row]:
    """Return the rows that delete ``kvs`` in ``revision``, from the sub-revision ``first_sub`` on."""
    return [_row((row_id(revision, first_sub + at), kv[0], b"", 0, 0, 0, TOMBSTONE)) for at, kv in enumerate(kvs)]


@dataclass(slots=True)
class LogBatch:
    """The changes that are committed atomically in one log write."""

    rows: list[Row] = field(default_factory=list)
    granted: list[tuple[int, int]] = field(default_factory=list)
    revoked: list[int] = field(default_factory=list)
    deleted_rows: list[int] = field(default_factory=list)
    """The ids of rows freed by compaction, in the order in which they were superseded and with none skipped."""
    meta: dict[str, int] = field(default_factory=dict)
    documents: dict[str, bytes] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        return not self.rows and self.has_only_rows

    @property
    def has_only_rows(self) -> bool:
        return not (self.granted or self.revoked or self.deleted_rows or self.meta or self.documents)


class LogSize(NamedTuple):
    """The log's total size and its used size, in bytes."""

    total: int
    in_use: int


class Contents(NamedTuple):
    """A point-in-time view of a log. Each call of ``rows`` yields all changes in revision order."""

    meta: Mapping[str, int]
    leases: Mapping[int, int]
    documents: Mapping[str, bytes]
    rows: Callable[[], Iterable[Row]]


class Log(Protocol):
    """The interface of the store's durable log, which persists key changes, leases and metadata.

    ``commit`` runs on one thread and reads on another; other methods run before or after both. Where asynchronous I/O
    is available, the event loop calls ``begin`` and ``finish`` instead of ``commit``, without a thread.
    """

    def open(self) -> None:
        """Lock the log for exclusive use and verify that it is usable.

        Raises:
            CorruptLogError: it is damaged, or was written by a newer version.
            LockHeldError: another process holds the lock.

        """
        ...

    def meta(self) -> Mapping[str, int]: ...

    def leases(self) -> list[tuple[int, int]]:
        """Return the id and TTL of every lease."""
        ...

    def rows(self) -> Iterator[Row]:
        """Yield every row in revision order, verified. Call it only at startup, before the first ``commit``."""
        ...

    def scan(self) -> Iterator[Row]:
        """Yield every row of a point-in-time view, verified and in order. May run concurrently with ``commit``."""
        ...

    def documents(self) -> Mapping[str, bytes]:
        """Return the named documents stored outside the key space, verified. Call it only at startup."""
        ...

    def size(self) -> LogSize: ...

    def commit(self, batch: LogBatch) -> LogSize:
        """Write a batch, block until it is durable, and return the log's new size.

        If it raises, none of the batch counts as written.
        """
        ...

    @property
    def begun(self) -> int:
        """A descriptor that becomes readable when an asynchronous commit completes; -1 if those are unsupported."""
        ...

    def begin(self, batch: LogBatch) -> bool:
        """Start committing ``batch`` with asynchronous I/O, and return whether the write was started.

        After True, call ``finish`` once the descriptor ``begun`` is readable. After False, use the blocking ``commit``
        instead. Never call it while ``commit`` is running.
        """
        ...

    def finish(self) -> LogSize:
        """Complete the asynchronous commit that ``begin`` started, and return the log's new size.

        If it raises, none of the batch counts as written.
        """
        ...

    def acknowledged(self) -> None:
        """Record that the last commit is being acknowledged to its writers, so that recovery can detect its loss.

        It is called before the next commit completes.
        """
        ...

    @property
    def is_short(self) -> bool:
        """Whether preallocated space is running low, so that ``prepare`` would speed up the next commits."""
        ...

    def prepare(self) -> None:
        """Preallocate for the next commits. Runs on ``commit``'s thread, possibly during an asynchronous commit."""
        ...

    def read_at(self, key: bytes, range_end: bytes, revision: int) -> list[KeyValue]:
        """Return the keys of a range as they were at ``revision``, in key order."""
        ...

    def read_changes(self, key: bytes, range_end: bytes, first: int, last: int, max_rows: int) -> Sequence[Row]:
        """Return the changes to a key range in the revisions ``first`` to ``last``. A revision is never split.

        Stops after the first revision that brings the rows to ``max_rows``, or their size to ``CHANGES_BYTES``.
        """
        ...

    def checkpoint(self) -> bool:
        """Reclaim some space of deleted rows; return False if not worthwhile. May run concurrently with ``commit``."""
        ...

    def contents(self) -> Contents:
        """Return a point-in-time view of the log, which can be read later and concurrently with ``commit``."""
        ...

    def defragment(self) -> LogSize:
        """Rewrite the log without its free space. Runs on the thread of ``commit``."""
        ...

    def close(self) -> None: ...
