"""Evaluates transactions against the visible state plus the pending, not yet durable writes."""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import Final

from sextant._shared.foundation.concurrency.timeslices import CHEAP_ITEMS, checkpoint, with_checkpoints
from sextant._shared.foundation.tuples import maker
from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    Event,
    EventType,
    FutureRevisionError,
    KeyValue,
    Operation,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    TxnRequest,
    TxnResponse,
)
from sextant._systems.etcd.errors import Code, CodedError, Reason, RefusedError
from sextant._systems.etcd.long_results import finish_with_checkpoints
from sextant._systems.etcd.mvcc import MAX_SUB, Commit, HistoryInLogError, State
from sextant._systems.etcd.ranges import finish, is_in_range

type History = Mapping[RangeRequest, list[KeyValue]]
# what all ranges of one transaction may return: each may be as large as the store, and all are held at once
MAX_READ_BYTES: Final = 256 << 20
_KEYS_AT_ONCE: Final = 2000
_KEY: Final = itemgetter(0)
_ABSENT: Final = KeyValue(b"", b"", 0, 0, 0, 0)
_PUT: Final = EventType.PUT
_DELETE: Final = EventType.DELETE
_key_value: Final = maker(KeyValue)
_event: Final = maker(Event)
_commit: Final = maker(Commit)
_put_response: Final = maker(PutResponse)


class Pending:
    """The uncommitted state: writes that are evaluated but not yet durable, as an overlay on the visible state."""

    def __init__(self, state: State) -> None:
        self.state = state
        self.revision = state.revision
        self.keys: dict[bytes, tuple[int, KeyValue | None]] = {}

    @property
    def is_empty(self) -> bool:
        return self.revision == self.state.revision

    def get(self, key: bytes) -> KeyValue | None:
        pending = self.keys.get(key)
        return pending[1] if pending is not None else self.state.current.get(key)

    def kvs_in(self, key: bytes, range_end: bytes) -> list[KeyValue]:
        if not range_end:
            found = self.get(key)
            return [] if found is None else [found]
        current = self.state.current
        visible = [current[name] for name in self.state.keys_in(key, range_end)]
        return _overlay(visible, self.keys, self.get, key, range_end)

    def range_at(self, request: RangeRequest) -> RangeResponse:
        """Answer a range that names a visible revision."""
        return self.state.range(request)

    def attached(self, lease_id: int) -> list[KeyValue]:
        """Return the live keys attached to a lease, in key order, taking pending writes into account."""
        keys = self.state.lease_keys.get(lease_id, set()).union(self.keys)
        found = (self.get(key) for key in sorted(keys))
        return [kv for kv in found if kv is not None and kv.lease == lease_id]

    def add(self, commit: Commit) -> None:
        """Add an evaluated transaction to the pending state."""
        revision, events = commit
        self.revision = revision
        for kind, kv, _ in events:
            self.keys[kv[0]] = (revision, kv if kind is _PUT else None)

    def settle(self, commits: Sequence[Commit]) -> None:
        """Apply ``commits``, the oldest pending transactions, to the visible state now that they are durable.

        Later writes to the same keys stay pending.
        """
        apply, keys = self.state.apply, self.keys
        for commit in commits:
            apply(commit)
            revision, events = commit
            for _, kv, _ in events:
                key = kv[0]
                pending = keys.get(key)
                if pending is not None and pending[0] == revision:
                    del keys[key]


class ViewLostError(Exception):
    """The revision of a ``ReadView`` has left the history in memory."""


class ReadView(Pending):
    """The visible state as of now, without pending writes. It has checkpoints, and does not see later revisions."""

    def get(self, key: bytes) -> KeyValue | None:
        kvs = self.range_at(RangeRequest(key, revision=self.revision)).kvs
        return kvs[0] if kvs else None

    def kvs_in(self, key: bytes, range_end: bytes) -> list[KeyValue]:
        return self.range_at(RangeRequest(key, range_end, revision=self.revision)).kvs

    def range_at(self, request: RangeRequest) -> RangeResponse:
        self._check(request.revision)
        if not self.state.is_long(request):
            return self.state.range(request)
        kvs: list[KeyValue] = []
        for page in self.pages(request):
            kvs += page
            checkpoint()
        return _finish(request, kvs, self.revision)

    def pages(self, request: RangeRequest) -> Iterator[list[KeyValue]]:
        """Yield all keys of a range, whatever its limit. The state may change between two pages."""
        revision = request.revision if request.revision > 0 else self.revision
        key: bytes | None = request.key
        while key is not None:
            self._check(revision)
            page, key = self.state.page(key, request.range_end, revision, CHEAP_ITEMS)
            yield page

    def _check(self, revision: int) -> None:
        if self.revision < max(self.state.floor, self.state.compact_revision):
            raise ViewLostError
        if revision > self.revision:
            raise FutureRevisionError
        self.state.check_revision(revision)
        if revision < self.state.floor:
            raise HistoryInLogError


def _overlay(
    kvs: list[KeyValue],
    over: Mapping[bytes, object],
    get: Callable[[bytes], KeyValue | None],
    key: bytes,
    range_end: bytes,
) -> list[KeyValue]:
    """Return the live KeyValues from ``key`` to ``range_end``, in key order, taking uncommitted writes into account.

    ``kvs`` are those of the range without those writes, and ``over`` the keys that they touch. ``get`` returns a
    key's latest KeyValue, or None if it is deleted.
    """
    changed = sorted(name for name in over if is_in_range(name, key, range_end))
    if not changed:
        return kvs
    merged: list[KeyValue] = []
    start = 0
    for name in changed:
        end = bisect_left(kvs, name, start, key=_KEY)
        merged += kvs[start:end]
        start = end + 1 if end < len(kvs) and kvs[end].key == name else end
        latest = get(name)
        if latest is not None:
            merged.append(latest)
    merged += kvs[start:]
    return merged


def evaluate_put(pending: Pending, request: PutRequest, has_lease: Callable[[int], bool]) -> tuple[PutResponse, Commit]:
    """Evaluate a put outside a transaction against the ``pending`` state, without changing that state.

    Returns the response and the revision to commit. ``has_lease`` tells whether a lease id exists. This is the fast
    path for the most frequent write.
    """
    # there etcd looks for the lease first
    key, _, lease, prev_kv, ignore_value, ignore_lease = request
    if lease and not has_lease(lease):
        raise RefusedError(Reason.LEASE_NOT_FOUND)
    previous = pending.get(key)
    if previous is None and (ignore_value or ignore_lease):
        raise RefusedError(Reason.KEY_NOT_FOUND)
    revision = pending.revision + 1
    event = _event((_PUT, replacing(previous, request, revision), previous))
    return _put_response((revision, previous if prev_kv else None)), _commit((revision, [event]))


def replacing(previous: KeyValue | None, request: PutRequest, revision: int) -> KeyValue:
    """Return the KeyValue that a put creates at ``revision``.

    ``previous`` is the key's last one, or None for a new key.
    """
    key, value, lease, _, ignore_value, ignore_lease = request
    if previous is None:
        return _key_value((key, value, revision, revision, 1, lease))
    _, old_value, created, _, version, old_lease = previous
    return _key_value(
        (
            key,
            old_value if ignore_value else value,
            created,
            revision,
            version + 1,
            old_lease if ignore_lease else lease,
        )
    )


class Evaluation:
    """Evaluates one transaction without side effects. ``commit`` is its change, or None if it has none.

    ``history`` holds the results of ranges at revisions that only the log has. Compares, including nested ones, and
    checks see the state before the transaction; its operations see each other's writes.

    A request that deletes over ``MAX_SUB`` keys would stall the event loop. It is refused with ``TOO_MANY_OPS``, and
    the engine makes it in slices instead.
    """

    def __init__(self, pending: Pending, has_lease: Callable[[int], bool], history: History | None = None) -> None:
        self._pending = pending
        self._has_lease = has_lease
        self._history = history or {}
        self._base = pending.revision
        self._own: dict[bytes, KeyValue | None] = {}
        self._events: list[Event] = []
        self._read_bytes = 0

    @property
    def commit(self) -> Commit | None:
        return Commit(self._base + 1, self._events) if self._events else None

    @property
    def revision(self) -> int:
        """The store's revision after the operations evaluated so far."""
        return self._base + 1 if self._events else self._base

    def txn(self, request: TxnRequest) -> TxnResponse:
        return self._txn(request, self.choose_branches(request))

    def choose_branches(self, request: TxnRequest) -> dict[int, bool]:
        """Check a transaction, and return whether its compares and those of nested ones hold, by their ``id()``."""
        path: dict[int, bool] = {}
        self._check(self._decide(request, path))
        return path

    def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        key, range_end = request.key, request.range_end
        if range_end and len(self._events) + self._pending.state.count_in(key, range_end) > MAX_SUB:
            raise RefusedError(Reason.TOO_MANY_OPS)
        kvs = self._kvs_in(key, range_end)
        for kv in kvs:
            self.delete(kv)
        return DeleteRangeResponse(self.revision, len(kvs), kvs if request.prev_kv else [])

    def delete(self, kv: KeyValue) -> None:
        """Delete one live key."""
        self._events.append(_deletion(kv, self._base + 1))
        self._own[kv.key] = None

    # deciding, on the state before

    def _decide(self, request: TxnRequest, path: dict[int, bool]) -> list[Operation]:
        """Evaluate the compares of a transaction and its nested ones; return the operations of the chosen branches.

        Whether each transaction's compares succeeded is recorded in ``path``, under the ``id()`` of its request.
        """
        path[id(request)] = all(self._holds(compare) for compare in request.compare)
        chosen: list[Operation] = []
        for operation in _branch(request, path):
            chosen += self._decide(operation, path) if isinstance(operation, TxnRequest) else [operation]
        return chosen

    def _check(self, operations: Iterable[Operation]) -> None:
        """Validate puts and ranges in order, so that clients get the same first error as from etcd."""
        for operation in operations:
            if isinstance(operation, PutRequest):
                self._check_put(operation)
            elif isinstance(operation, RangeRequest) and operation.revision:
                # a revision that is not visible yet is in the future, though it may be on its way to the disk
                self._pending.state.check_revision(operation.revision)

    def _check_put(self, request: PutRequest) -> None:
        is_partial = request.ignore_value or request.ignore_lease
        if is_partial and self._pending.get(request.key) is None:
            raise RefusedError(Reason.KEY_NOT_FOUND)
        self._check_lease(request)

    def _check_lease(self, request: PutRequest) -> None:
        if request.lease and not self._has_lease(request.lease):
            raise RefusedError(Reason.LEASE_NOT_FOUND)

    def _holds(self, compare: Compare) -> bool:
        kvs = self._pending.kvs_in(compare.key, compare.range_end)
        if not kvs:
            # a missing value is not the empty value
            return compare.target is not CompareTarget.VALUE and _compare(compare, _ABSENT)
        return all(_compare(compare, kv) for kv in _paced(kvs))

    # doing

    def _txn(self, request: TxnRequest, path: dict[int, bool]) -> TxnResponse:
        responses = [self._do(operation, path) for operation in _branch(request, path)]
        return TxnResponse(self.revision, path[id(request)], responses)

    def _do(
        self, operation: Operation, path: dict[int, bool]
    ) -> RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse:
        if isinstance(operation, RangeRequest):
            return self._range(operation)
        if isinstance(operation, PutRequest):
            return self._put(operation)
        if isinstance(operation, DeleteRangeRequest):
            return self.delete_range(operation)
        return self._txn(operation, path)

    def _put(self, request: PutRequest) -> PutResponse:
        revision = self._base + 1
        previous = self._get(request.key)
        kv = self._own[request.key] = replacing(previous, request, revision)
        self._events.append(_event((_PUT, kv, previous)))
        return _put_response((revision, previous if request.prev_kv else None))

    def _range(self, request: RangeRequest) -> RangeResponse:
        response = self._read(request)
        self._read_bytes = count_read(response, self._read_bytes)
        return response

    def _read(self, request: RangeRequest) -> RangeResponse:
        if request.revision > 0:
            kvs = self._history.get(request)
            if kvs is not None:
                return _finish(request, kvs, self.revision)
            return replace(self._pending.range_at(request), revision=self.revision)
        kvs = self._kvs_in(request.key, request.range_end)
        return _finish(request, kvs, self.revision)

    def _get(self, key: bytes) -> KeyValue | None:
        return self._own[key] if key in self._own else self._pending.get(key)

    def _kvs_in(self, key: bytes, range_end: bytes) -> list[KeyValue]:
        if not range_end:
            found = self._get(key)
            return [] if found is None else [found]
        return _overlay(self._pending.kvs_in(key, range_end), self._own, self._get, key, range_end)


def _finish(request: RangeRequest, kvs: list[KeyValue], revision: int) -> RangeResponse:
    if len(kvs) <= CHEAP_ITEMS:
        return finish(request, kvs, len(kvs), revision)
    return finish_with_checkpoints(request, kvs, revision)


def _paced(kvs: list[KeyValue]) -> Iterable[KeyValue]:
    """Add checkpoints to a long list. The usual transaction reads one key, and is spared the call."""
    return kvs if len(kvs) <= CHEAP_ITEMS else with_checkpoints(kvs, CHEAP_ITEMS)


def reads_much(request: TxnRequest, state: State) -> bool:
    """Whether a transaction's compares and ranges may visit too many keys for one turn of the event loop."""
    return _keys_in_ranges(request, state) > _KEYS_AT_ONCE


def _keys_in_ranges(request: TxnRequest, state: State) -> int:
    count = 0
    for compare in request.compare:
        if compare.range_end:
            count += state.count_in(compare.key, compare.range_end)
    for operation in (*request.success, *request.failure):
        if isinstance(operation, TxnRequest):
            count += _keys_in_ranges(operation, state)
        elif isinstance(operation, RangeRequest) and operation.range_end:
            count += state.count_in(operation.key, operation.range_end)
    return count


def count_read(response: RangeResponse, read_bytes: int) -> int:
    """Return how much a transaction has read with ``response``, after ``read_bytes`` before. Raise if too much."""
    read_bytes += sum(len(kv.key) + len(kv.value) for kv in _paced(response.kvs))
    if read_bytes > MAX_READ_BYTES:
        raise CodedError(
            Code.RESOURCE_EXHAUSTED, f"sextant: a transaction may read at most {MAX_READ_BYTES} bytes; use a limit"
        )
    return read_bytes


def delete_all(pending: Pending, kvs: Sequence[KeyValue]) -> list[Commit]:
    """Add a revision that deletes the live keys ``kvs`` to ``pending``, and return it; return none without keys."""
    if not kvs:
        return []
    commit = deletions(kvs, pending.revision + 1)
    pending.add(commit)
    return [commit]


def deletions(kvs: Sequence[KeyValue], revision: int) -> Commit:
    """Return the events that delete ``kvs`` in ``revision``."""
    return Commit(revision, [_deletion(kv, revision) for kv in kvs])


def _deletion(kv: KeyValue, revision: int) -> Event:
    return _event((_DELETE, _key_value((kv[0], b"", 0, revision, 0, 0)), kv))


def writes_of(request: TxnRequest) -> list[PutRequest | DeleteRangeRequest]:
    """Return every put and delete in both branches of a transaction, including nested transactions."""
    found: list[PutRequest | DeleteRangeRequest] = []
    for operation in (*request.success, *request.failure):
        if isinstance(operation, TxnRequest):
            found += writes_of(operation)
        elif not isinstance(operation, RangeRequest):
            found.append(operation)
    return found


def ranges_before(request: TxnRequest, revision: int) -> list[RangeRequest]:
    """Return the range requests in a transaction, including nested ones, that read at a revision below ``revision``."""
    found: list[RangeRequest] = []
    for operation in (*request.success, *request.failure):
        if isinstance(operation, TxnRequest):
            found += ranges_before(operation, revision)
        elif isinstance(operation, RangeRequest) and 0 < operation.revision < revision:
            found.append(operation)
    return found


def _branch(request: TxnRequest, path: dict[int, bool]) -> tuple[Operation, ...]:
    return request.success if path[id(request)] else request.failure


def _compare(compare: Compare, kv: KeyValue) -> bool:
    actual = _ACTUAL[compare.target](kv)
    operand = compare.operand
    if compare.result is CompareResult.EQUAL:
        return actual == operand
    if compare.result is CompareResult.NOT_EQUAL:
        return actual != operand
    if isinstance(actual, bytes) and isinstance(operand, bytes):
        return actual > operand if compare.result is CompareResult.GREATER else actual < operand
    if isinstance(actual, int) and isinstance(operand, int):
        return actual > operand if compare.result is CompareResult.GREATER else actual < operand
    raise TypeError(f"cannot compare {compare.target} with {operand!r}")


_ACTUAL: Final[dict[CompareTarget, Callable[[KeyValue], int | bytes]]] = {
    CompareTarget.VERSION: lambda kv: kv.version,
    CompareTarget.CREATE: lambda kv: kv.create_revision,
    CompareTarget.MOD: lambda kv: kv.mod_revision,
    CompareTarget.VALUE: lambda kv: kv.value,
    CompareTarget.LEASE: lambda kv: kv.lease,
}
