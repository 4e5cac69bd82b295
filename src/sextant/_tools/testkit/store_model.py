"""A minimal sequential model of etcd's documented semantics, used as the oracle in store tests.

It shares only the request and response types with the engines. It models ranges, transactions and events, but not
request validation, lease expiry, or leases beyond their ids on keys.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple, Self

from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    Operation,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
)

EMPTY_REVISION = 1

type Response = RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse

_ABSENT = KeyValue(b"", b"", 0, 0, 0, 0)
_COMPARED: dict[CompareTarget, Callable[[KeyValue], Any]] = {
    CompareTarget.VERSION: lambda kv: kv.version,
    CompareTarget.CREATE: lambda kv: kv.create_revision,
    CompareTarget.MOD: lambda kv: kv.mod_revision,
    CompareTarget.VALUE: lambda kv: kv.value,
    CompareTarget.LEASE: lambda kv: kv.lease,
}
_SORTED: dict[SortTarget, Callable[[KeyValue], Any]] = {
    SortTarget.KEY: lambda kv: kv.key,
    SortTarget.VERSION: lambda kv: kv.version,
    SortTarget.CREATE: lambda kv: kv.create_revision,
    SortTarget.MOD: lambda kv: kv.mod_revision,
    SortTarget.VALUE: lambda kv: kv.value,
}


class Outcome(NamedTuple):
    """A request's response and its events, each with its previous value."""

    response: Response
    events: list[Event]


def covers(key: bytes, range_end: bytes, candidate: bytes) -> bool:
    """Whether the etcd key range from ``key`` to ``range_end`` contains the key ``candidate``."""
    if not range_end:
        return candidate == key
    return candidate >= key and (range_end == b"\0" or candidate < range_end)


def mutates(response: Response) -> bool:
    """Whether a transaction's response shows a write, which creates a new revision."""
    if isinstance(response, TxnResponse):
        return any(mutates(inner) for inner in response.responses)
    return isinstance(response, PutResponse) or (isinstance(response, DeleteRangeResponse) and response.deleted > 0)


class Model:
    """A sequential reference model of etcd, used as a test oracle.

    It starts with the keys ``kvs`` at ``revision``. ``past`` returns all keys as of an older revision, for historical
    range requests.
    """

    def __init__(
        self,
        revision: int = EMPTY_REVISION,
        kvs: Iterable[KeyValue] = (),
        past: Callable[[int], Mapping[bytes, KeyValue]] | None = None,
    ) -> None:
        self.revision = revision
        self.state = {kv.key: kv for kv in kvs}
        self._past = past
        self._events: list[Event] = []

    def copy(self) -> Self:
        return type(self)(self.revision, self.state.values(), self._past)

    def apply(self, request: Operation) -> Outcome:
        """Apply ``request`` to the model as the next transaction, and return its response and events."""
        self._events = []
        branches: dict[int, bool] = {}
        if isinstance(request, TxnRequest):
            self._decide(request, branches)
        response = self._do(request, branches)
        if self._events:
            self.revision += 1
        return Outcome(response, self._events)

    def replay(self, revision: int, events: Iterable[Event]) -> None:
        """Apply the known events of ``revision`` directly."""
        for event in events:
            if event.type is EventType.PUT:
                self.state[event.kv.key] = event.kv
            else:
                self.state.pop(event.kv.key, None)
        self.revision = revision

    # compares: all of them, nested ones too, see the state before the transaction

    def _decide(self, request: TxnRequest, branches: dict[int, bool]) -> None:
        taken = all(self._holds(compare) for compare in request.compare)
        branches[id(request)] = taken
        for operation in request.success if taken else request.failure:
            if isinstance(operation, TxnRequest):
                self._decide(operation, branches)

    def _holds(self, compare: Compare) -> bool:
        kvs = self._select(self.state, compare.key, compare.range_end)
        if not kvs:
            return compare.target is not CompareTarget.VALUE and _stands(compare, _ABSENT)
        return all(_stands(compare, kv) for kv in kvs)

    # operations

    @property
    def _now(self) -> int:
        return self.revision + 1 if self._events else self.revision

    def _do(self, request: Operation, branches: dict[int, bool]) -> Response:
        if isinstance(request, PutRequest):
            return self._put(request)
        if isinstance(request, DeleteRangeRequest):
            return self._delete(request)
        if isinstance(request, RangeRequest):
            return self._range(request)
        taken = branches[id(request)]
        responses = [self._do(inner, branches) for inner in (request.success if taken else request.failure)]
        return TxnResponse(self._now, taken, responses)

    def _put(self, request: PutRequest) -> PutResponse:
        old = self.state.get(request.key)
        revision = self.revision + 1
        value = old.value if old and request.ignore_value else request.value
        lease = old.lease if old and request.ignore_lease else request.lease
        created, version = (old.create_revision, old.version + 1) if old else (revision, 1)
        kv = KeyValue(request.key, value, created, revision, version, lease)
        self.state[request.key] = kv
        self._events.append(Event(EventType.PUT, kv, old))
        return PutResponse(revision, old if request.prev_kv else None)

    def _delete(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        gone = self._select(self.state, request.key, request.range_end)
        for kv in gone:
            del self.state[kv.key]
            self._events.append(Event(EventType.DELETE, KeyValue(kv.key, b"", 0, self.revision + 1, 0, 0), kv))
        return DeleteRangeResponse(self._now, len(gone), gone if request.prev_kv else [])

    def _range(self, request: RangeRequest) -> RangeResponse:
        state: Mapping[bytes, KeyValue] = self.state
        if 0 < request.revision < self._now and self._past is not None:
            state = self._past(request.revision)
        kvs = self._select(state, request.key, request.range_end)
        count = len(kvs)
        if request.count_only:
            return RangeResponse(self._now, [], count)
        kvs = _arranged(request, [kv for kv in kvs if _passes(request, kv)])
        more = 0 < request.limit < len(kvs)
        kvs = kvs[: request.limit] if request.limit > 0 else kvs
        return RangeResponse(
            self._now, [kv._replace(value=b"") if request.keys_only else kv for kv in kvs], count, more
        )

    @staticmethod
    def _select(state: Mapping[bytes, KeyValue], key: bytes, range_end: bytes) -> list[KeyValue]:
        if not range_end:
            return [state[key]] if key in state else []
        return [state[name] for name in sorted(state) if covers(key, range_end, name)]


def _passes(request: RangeRequest, kv: KeyValue) -> bool:
    return (
        kv.mod_revision >= request.min_mod_revision
        and kv.create_revision >= request.min_create_revision
        and (not request.max_mod_revision or kv.mod_revision <= request.max_mod_revision)
        and (not request.max_create_revision or kv.create_revision <= request.max_create_revision)
    )


def _arranged(request: RangeRequest, kvs: list[KeyValue]) -> list[KeyValue]:
    is_filtered = (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )
    if request.limit > 0 and request.sort_order is SortOrder.NONE and not is_filtered:
        # without an order etcd cuts first, to one more than asked for, and sorts what is left
        kvs = kvs[: request.limit + 1]
    return sorted(kvs, key=_SORTED[request.sort_target], reverse=request.sort_order is SortOrder.DESCEND)


def _stands(compare: Compare, kv: KeyValue) -> bool:
    actual, operand = _COMPARED[compare.target](kv), compare.operand
    if compare.result is CompareResult.EQUAL:
        return bool(actual == operand)
    if compare.result is CompareResult.NOT_EQUAL:
        return bool(actual != operand)
    return bool(actual > operand if compare.result is CompareResult.GREATER else actual < operand)
