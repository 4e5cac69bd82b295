"""The in-memory MVCC state: live keys and recent history.

It does no I/O. History is kept since ``floor``, and each change holds the value that it replaced, so a key's value at
revision r is the one replaced by its first change after r. Reads below ``floor`` need the log (``HistoryInLogError``);
revisions below ``compact_revision`` are gone.
"""

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from heapq import merge
from itertools import islice
from typing import Any, Final, NamedTuple

from sextant._systems.etcd.compaction_queue import Garbage
from sextant._systems.etcd.engine import (
    CompactedError,
    Event,
    EventType,
    FutureRevisionError,
    KeyValue,
    RangeRequest,
    RangeResponse,
)
from sextant._systems.etcd.ranges import bounds, finish, is_in_range, wants_all

EMPTY_REVISION: Final = 1
SUB_BITS: Final = 12
MAX_SUB: Final = 4096
"""How many changes of a revision fit into ``SUB_BITS``. Later ones are *overflow rows*: see ``row_id``."""
_OVERFLOW_BITS: Final = 32
_MANY_EVENTS: Final = 32
_SLICE: Final = 2000
_LIMIT_AT_ONCE: Final = 50_000
"""A long range visits the keys beyond its limit too, so clients' usual pages must stay below this."""
_RECENT_COMMITS: Final = 1000
_CHANGES_IN_TUPLE: Final = 8
_PUT: Final = EventType.PUT


class Commit(NamedTuple):
    """The events of one store revision, in order. Each has the key's previous value as ``prev_kv``."""

    revision: int
    events: list[Event]


class HistoryInLogError(Exception):
    """The revision is older than the history in memory, but still in the log."""


@dataclass(frozen=True, slots=True)
class HistoryLimits:
    """Limits on the amount of MVCC history that is kept in memory."""

    max_bytes: int = 64 << 20
    max_events: int = 100_000


def row_id(revision: int, sub: int) -> int:
    """Return the log row id for a revision and its sub-revision ``sub``.

    The id of an overflow row is negative, and only identifies it. To compare positions in the log, use ``stored_id``.
    """
    if sub < MAX_SUB:
        return revision << SUB_BITS | sub
    return -(revision << _OVERFLOW_BITS | sub)


def revision_of(row: int) -> int:
    """Return the revision in a row id."""
    return row >> SUB_BITS if row >= 0 else -row >> _OVERFLOW_BITS


def sub_of(row: int) -> int:
    """Return the sub-revision in a row id."""
    return row % MAX_SUB if row >= 0 else -row % (1 << _OVERFLOW_BITS)


def stored_id(row: int) -> int:
    """Return a row's id on disk, which never decreases along the log. Overflow rows share their revision's last one."""
    return row if row >= 0 else row_id(revision_of(row), MAX_SUB - 1)


class State:
    """The in-memory MVCC state that readers see: live keys and recent history.

    Only ``apply``, ``swap`` and ``compact`` change it.
    """

    def __init__(self, limits: HistoryLimits | None = None) -> None:
        self.revision = EMPTY_REVISION
        self.compact_revision = 0
        # every change of a revision above the floor is in memory
        self.floor = 0
        self.current: dict[bytes, KeyValue] = {}
        self.garbage = Garbage()
        self.lease_keys: dict[int, set[bytes]] = {}
        self._limits = limits or HistoryLimits()
        self._keys: list[bytes] = []
        self._is_indexed = True
        self._commits: deque[Commit] = deque()
        # most keys have changed a few times: a deque for each would be most of the memory
        self._changes: dict[bytes, tuple[Event, ...] | deque[Event]] = {}
        self._gone: list[bytes] = []
        self._subs: dict[bytes, int] = {}
        self._history_events = 0
        self._history_bytes = 0

    # reading

    def range(self, request: RangeRequest) -> RangeResponse:
        """Answer a range request.

        Raises:
            CompactedError, FutureRevisionError: the revision is out of reach.
            HistoryInLogError: the revision must be read from the log.

        """
        if request.revision <= 0 or request.revision == self.revision:
            return self._range_current(request)
        self.check_revision(request.revision)
        if request.revision < self.floor:
            raise HistoryInLogError
        if request.range_end and request.count_only:
            return RangeResponse(self.revision, [], self._count_at(request.key, request.range_end, request.revision))
        if request.range_end and request.limit > 0 and not wants_all(request):
            return self._page_at(request)
        kvs = self._kvs_at(request.key, request.range_end, request.revision)
        return finish(request, kvs, len(kvs), self.revision)

    def check_revision(self, revision: int) -> None:
        if revision > self.revision:
            raise FutureRevisionError
        if revision < self.compact_revision:
            raise CompactedError(self.compact_revision)

    def keys_in(self, key: bytes, range_end: bytes) -> list[bytes]:
        """Return the live keys of a range, in order."""
        if not range_end:
            return [key] if key in self.current else []
        low, high = bounds(self._keys, key, range_end)
        return self._keys[low:high]

    def count_in(self, key: bytes, range_end: bytes) -> int:
        """Count the live keys of a range."""
        low, high = bounds(self._keys, key, range_end or key + b"\0")
        return high - low

    def is_long(self, request: RangeRequest) -> bool:
        """Whether a range visits too many keys for one turn of the event loop."""
        if not request.range_end or request.count_only:
            return False
        if 0 < request.limit <= _LIMIT_AT_ONCE and not wants_all(request):
            return False
        return self.count_in(request.key, request.range_end) > _SLICE

    def page(self, key: bytes, range_end: bytes, revision: int, size: int) -> tuple[list[KeyValue], bytes | None]:
        """Return about ``size`` keys from the start of a range at a revision in memory, and where the rest starts."""
        low, high = bounds(self._keys, key, range_end)
        if high - low <= size:
            return self._kvs_at(key, range_end, revision), None
        rest = self._keys[low + size]
        return self._kvs_at(key, rest, revision), rest

    def commits_since(self, revision: int) -> Iterator[Commit]:
        """Yield the commits in memory from ``revision`` on."""
        if not self._commits:
            return
        # revisions are contiguous: the place of one follows from the first
        first = self._commits[0].revision
        if self.revision - revision < _RECENT_COMMITS:
            # most watches start at the revision of a read just made, which is found sooner from the end
            yield from reversed(list(islice(reversed(self._commits), max(0, self.revision - revision + 1))))
        else:
            yield from islice(self._commits, max(0, revision - first), None)

    def _range_current(self, request: RangeRequest) -> RangeResponse:
        if not request.range_end:
            found = self.current.get(request.key)
            return finish(request, [] if found is None else [found], int(found is not None), self.revision)
        low, high = bounds(self._keys, request.key, request.range_end)
        count = high - low
        if request.count_only:
            return RangeResponse(self.revision, [], count)
        if request.limit > 0 and not wants_all(request):
            high = min(high, low + request.limit + 1)
        current = self.current
        return finish(request, [current[key] for key in self._keys[low:high]], count, self.revision)

    def _page_at(self, request: RangeRequest) -> RangeResponse:
        """Answer a range with a limit at an earlier revision, without reading the keys beyond the limit."""
        key, range_end, revision = request.key, request.range_end, request.revision
        page: list[KeyValue] = []
        for name in merge(_walk(self._keys, key, range_end), _walk(self._gone, key, range_end)):
            kv = self._at(name, revision)
            if kv is not None:
                page.append(kv)
                if len(page) > request.limit:
                    return finish(request, page, self._count_at(key, range_end, revision), self.revision)
        return finish(request, page, len(page), self.revision)

    def _count_at(self, key: bytes, range_end: bytes, revision: int) -> int:
        """Count the keys in a range at a past revision.

        It undoes the changes made since then or, if there are too many, checks each key.
        """
        low, high = bounds(self._keys, key, range_end)
        count = budget = high - low
        for changed_at, events in reversed(self._commits):
            if changed_at <= revision:
                break
            budget -= len(events)
            if budget < 0:
                current = self.current
                unsure = [name for name in self._keys[low:high] if current[name].create_revision > revision]
                count = high - low - len(unsure)
                unsure.extend(_walk(self._gone, key, range_end))
                return count + sum(self._at(name, revision) is not None for name in unsure)
            for kind, kv, replaced in events:
                if (replaced is None or kind is not _PUT) and is_in_range(kv[0], key, range_end):
                    count += -1 if kind is _PUT else 1
        return count

    def _kvs_at(self, key: bytes, range_end: bytes, revision: int) -> list[KeyValue]:
        if not range_end:
            found = self._at(key, revision)
            return [] if found is None else [found]
        low, high = bounds(self._keys, key, range_end)
        names = self._keys[low:high]
        low, high = bounds(self._gone, key, range_end)
        if low < high:
            names = sorted(names + self._gone[low:high])
        versions: list[KeyValue] = []
        current = self.current
        for name in names:
            kv = current.get(name)
            # nearly every key is still what it was
            if kv is None or kv[3] > revision:
                kv = self._at(name, revision)
            if kv is not None:
                versions.append(kv)
        return versions

    def _at(self, key: bytes, revision: int) -> KeyValue | None:
        kv = self.current.get(key)
        if kv is not None and kv.mod_revision <= revision:
            return kv
        value = kv
        for event in reversed(self._changes.get(key, ())):
            if event.kv.mod_revision <= revision:
                break
            value = event.prev_kv
        return value

    # changing

    def apply(self, commit: Commit) -> None:
        """Apply the next revision's events, making them visible to readers."""
        revision, events = commit
        if len(events) > _MANY_EVENTS and self._is_indexed:
            self._unindex_run(events)
        own_rows = []
        for sub, event in enumerate(events):
            kind, kv, replaced = event
            key = kv[0]
            if replaced is not None:
                superseded = row_id(replaced[3], self._subs.pop(key, 0))
                if replaced[3] == revision:
                    own_rows.append(superseded)
                else:
                    self.garbage.add(revision, superseded)
                self._detach(replaced)
            if kind is _PUT:
                self._put(kv, is_new=replaced is None, sub=sub)
            else:
                self._delete(key)
                own_rows.append(row_id(revision, sub))
            self._remember(key, event)
            self._history_bytes += _history_size(kv)
        for row in own_rows:
            # a watch may start at the compacted revision itself, so all its changes stay until the next one
            self.garbage.add(revision + 1, row)
        self.revision = revision
        self._commits.append(commit)
        self._history_events += len(events)
        while self._history_events > self._limits.max_events or self._history_bytes > self._limits.max_bytes:
            self._forget_oldest()

    def compact(self, revision: int) -> None:
        """Discard history that only reads below ``revision`` could see. The events of ``revision`` stay watchable."""
        self.compact_revision = revision
        while self._commits and self._commits[0].revision < revision:
            self._forget_oldest()

    def load(self, kv: KeyValue, sub: int, *, is_delete: bool) -> None:
        """Load a log row from before the compacted revision at startup, updating the live keys but adding no history.

        ``sub`` is the row's position within its revision. With ``is_delete``, the row is a tombstone for the key of
        ``kv``.
        """
        replaced = self.current.get(kv.key)
        if replaced is not None:
            self.garbage.add(kv.mod_revision, row_id(replaced.mod_revision, self._subs.pop(kv.key, 0)))
            self._detach(replaced)
        if is_delete:
            if replaced is not None:
                self._delete(kv.key)
                self._drop_gone(kv.key)
            self.garbage.add(kv.mod_revision + 1, row_id(kv.mod_revision, sub))
        else:
            self._put(kv, is_new=replaced is None, sub=sub)
        self.revision = self.floor = max(self.revision, kv.mod_revision)

    def suspend_index(self) -> None:
        """Stop keeping the keys sorted, which takes quadratic time in bulk. Call ``rebuild_index`` before any read."""
        self._is_indexed = False

    def rebuild_index(self) -> None:
        self._keys = sorted(self.current)
        self._gone = sorted(key for key in self._changes if key not in self.current)
        self._is_indexed = True

    # A large revision is applied to a draft, which no reader sees. The generators yield after each slice of work.

    def copy_from(self, other: State) -> Iterator[None]:
        """Make this new state a draft of the revision after ``other``'s: the same keys, but no history."""
        self.revision = self.floor = other.revision + 1
        self.current = other.current.copy()
        yield None
        self._keys = other._keys.copy()
        yield None
        self._subs = other._subs.copy()
        copied = _SLICE
        for lease, keys in other.lease_keys.items():
            if copied >= _SLICE:
                copied = 0
                yield None
            self.lease_keys[lease] = keys.copy()
            copied += len(keys)

    def extract(self, key: bytes, range_end: bytes, lease: int) -> Iterator[list[KeyValue]]:
        """Remove a range's keys from a draft, and yield them in order. Unless ``lease`` is 0, only its keys go."""
        low, high = bounds(self._keys, key, range_end or key + b"\0")
        kept: list[bytes] = []
        for start in range(low, high, _SLICE):
            removed: list[KeyValue] = []
            for name in self._keys[start : min(start + _SLICE, high)]:
                kv = self.current[name]
                if lease and kv[5] != lease:
                    kept.append(name)
                    continue
                del self.current[name]
                self._detach(kv)
                sub = self._subs.pop(name, 0)
                if kv[3] < self.revision:
                    self.garbage.add(self.revision, row_id(kv[3], sub))
                removed.append(kv)
            yield removed
        self._keys[low:high] = kept

    def swap(self, draft: State) -> None:
        """Make ``draft`` visible in one step, and leave the old keys and history in it for ``release``."""
        self.revision = self.floor = draft.revision
        self.garbage.extend(draft.garbage)
        self.current, draft.current = draft.current, self.current
        self.lease_keys, draft.lease_keys = draft.lease_keys, self.lease_keys
        self._keys, draft._keys = draft._keys, self._keys
        self._subs, draft._subs = draft._subs, self._subs
        self._commits, draft._commits = draft._commits, self._commits
        self._changes, draft._changes = draft._changes, self._changes
        self._gone = []
        self._history_events = self._history_bytes = 0

    def release(self) -> Iterator[None]:
        """Free a draft's memory, one table at a time."""
        tables: list[Any] = [self._commits, self._changes, self._subs, self.lease_keys, self._keys, self.current]
        for table in tables:
            table.clear()
            yield None

    def _put(self, kv: KeyValue, *, is_new: bool, sub: int) -> None:
        key, _, _, _, _, lease = kv
        self.current[key] = kv
        if sub:
            self._subs[key] = sub
        if is_new and self._is_indexed:
            if not self._keys or key > self._keys[-1]:
                self._keys.append(key)
            else:
                insort(self._keys, key)
            if key in self._changes:
                self._drop_gone(key)
        if lease:
            self.lease_keys.setdefault(lease, set()).add(key)

    def _delete(self, key: bytes) -> None:
        # absent only at boot, when what a deletion at the compacted revision replaced has been compacted away
        if self.current.pop(key, None) is not None and self._is_indexed:
            _discard(self._keys, key)
            insort(self._gone, key)

    def _unindex_run(self, events: list[Event]) -> None:
        """If ``events`` only delete adjacent keys, remove these from the index at once, so that it is shifted once."""
        names = [kv[0] for kind, kv, _ in events if kind is not _PUT]
        if len(names) == len(events):
            low = bisect_left(self._keys, names[0])
            if self._keys[low : low + len(names)] == names:
                del self._keys[low : low + len(names)]

    def _detach(self, replaced: KeyValue) -> None:
        lease = replaced[5]
        if lease and (keys := self.lease_keys.get(lease)) is not None:
            keys.discard(replaced.key)
            if not keys:
                del self.lease_keys[lease]

    def _remember(self, key: bytes, event: Event) -> None:
        changes = self._changes.get(key)
        if changes is None:
            self._changes[key] = (event,)
        elif isinstance(changes, deque):
            changes.append(event)
        elif len(changes) < _CHANGES_IN_TUPLE:
            self._changes[key] = (*changes, event)
        else:
            self._changes[key] = deque((*changes, event))

    def _forget_oldest(self) -> None:
        revision, events = self._commits.popleft()
        self.floor = revision
        self._history_events -= len(events)
        for _, kv, _ in events:
            key = kv[0]
            changes = self._changes[key]
            if len(changes) == 1:
                del self._changes[key]
                if key not in self.current:
                    self._drop_gone(key)
            elif isinstance(changes, deque):
                changes.popleft()
            else:
                self._changes[key] = changes[1:]
            self._history_bytes -= _history_size(kv)

    def _drop_gone(self, key: bytes) -> None:
        _discard(self._gone, key)


def _discard(keys: list[bytes], key: bytes) -> None:
    index = bisect_left(keys, key)
    if index < len(keys) and keys[index] == key:
        del keys[index]


def _walk(keys: list[bytes], key: bytes, range_end: bytes) -> Iterator[bytes]:
    """Yield the sorted ``keys`` that are in a range, without copying the list."""
    low, high = bounds(keys, key, range_end)
    for index in range(low, high):
        yield keys[index]


def _history_size(kv: KeyValue) -> int:
    return len(kv[0]) + len(kv[1]) + 200
