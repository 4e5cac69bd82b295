"""Recovery: rebuilds the in-memory state from the log's rows."""

import gc
from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby

from sextant._systems.etcd.engine import Event, EventType, KeyValue
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.log import TOMBSTONE, Log, Row
from sextant._systems.etcd.mvcc import EMPTY_REVISION, Commit, HistoryLimits, State, revision_of, sub_of

type Booted = tuple[State, list[tuple[int, int]], Mapping[str, int], dict[str, bytes]]
"""The state recovered from a log: keys, leases, meta values and documents."""


def boot(log: Log, limits: HistoryLimits) -> Booted:
    """Open ``log`` and recover the store's state: the MVCC state, the leases, the metadata and the named documents.

    ``limits`` bounds the history kept in memory. If reading fails, the log is closed again.
    """
    log.open()
    try:
        meta = log.meta()
        state = load_state(log.rows(), meta.get("compact_revision", 0), limits)
        return state, log.leases(), meta, dict(log.documents())
    except BaseException:
        log.close()
        raise


def load_state(rows: Iterable[Row], compact_revision: int, limits: HistoryLimits) -> State:
    """Rebuild the in-memory MVCC state from the log's ``rows``, which must be in revision order.

    Rows before ``compact_revision`` add no history, and ``limits`` bounds the history that is kept. Python's garbage
    collector is paused meanwhile; it would spend a third of the time on objects that all survive.

    Raises:
        CorruptLogError: a revision after the compacted one, or part of one, is missing.

    """
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        return _replay(rows, compact_revision, limits)
    finally:
        if was_collecting:
            gc.enable()


def _replay(rows: Iterable[Row], compact_revision: int, limits: HistoryLimits) -> State:
    state = State(limits)
    state.suspend_index()
    expected = max(compact_revision, EMPTY_REVISION + 1)
    for revision, changes in groupby(rows, key=lambda row: revision_of(row.id)):
        if revision < compact_revision:
            for row in changes:
                state.load(row.kv, sub_of(row.id), is_delete=row.kind == TOMBSTONE)
            continue
        if revision != expected:
            raise CorruptLogError(f"revision {expected} is missing from the log; the next one there is {revision}")
        state.apply(Commit(revision, list(_events(state, changes))))
        expected += 1
    if compact_revision > EMPTY_REVISION and expected == compact_revision:
        raise CorruptLogError(f"the compacted revision {compact_revision} is missing from the log")
    state.compact(compact_revision)
    state.rebuild_index()
    return state


def event_of(row: Row, replaced: KeyValue | None) -> Event:
    if row.kind == TOMBSTONE:
        return Event(EventType.DELETE, KeyValue(row.key, b"", 0, row.revision, 0, 0), replaced)
    return Event(EventType.PUT, row.kv, replaced)


def _events(state: State, changes: Iterable[Row]) -> Iterator[Event]:
    current = state.current
    # nested transactions may put a key and then delete it in one revision
    own: dict[bytes, KeyValue | None] = {}
    for sub, row in enumerate(changes):
        if sub_of(row.id) != sub:
            raise CorruptLogError(f"change {sub} of revision {row.revision} is missing from the log")
        event = event_of(row, own[row.key] if row.key in own else current.get(row.key))
        own[row.key] = None if row.kind == TOMBSTONE else event.kv
        yield event
