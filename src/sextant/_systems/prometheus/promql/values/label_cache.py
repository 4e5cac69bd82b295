"""The label cache, through which a query reuses the label work of its previous evaluation.

Rules and dashboards repeat their queries on nearly the same series. Grouping keys, matches and result labels depend on
labels alone, so the pure functions that compute them are memoized: the n-th call of an evaluation is compared with the
n-th call of the previous one, and replaces it. Churn therefore leaves nothing behind. No sample is ever cached.

Different queries often have a part in common. So a large call that differs from the previous one is next looked up
among the calls that the cache holds for any query.

Arguments and results of these functions are shared, and must not be changed. One must not call another.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from functools import wraps
from typing import Any, Final, cast
from weakref import WeakValueDictionary

MAX_BYTES: Final = 64 << 20
"""The estimated size of a full cache."""
INSTANT_SHARE: Final = 1 / 8
RANGE_SHARE: Final = 1 / 64
"""The share of the free space that a query may take. A large range query spends little of its time on labels."""
EXPIRY_QUERIES: Final = 8192
"""The number of queries after which the cache calls ``expire`` by itself."""

_CALL_BYTES: Final = 1024
_ROW_BYTES: Final = 24
_LABEL_SET_BYTES: Final = 128
_MIN_SHARED_ROWS: Final = 64


@dataclass(slots=True, weakref_slot=True)
class _Call:
    arguments: tuple[Any, ...]
    result: Any
    size: int


class _Memo:
    """The memoized calls of one evaluation, in their order for each function."""

    __slots__ = ("calls", "is_recent", "max_size", "previous", "shared", "size")

    def __init__(
        self, previous: dict[Hashable, list[_Call]], max_size: float, shared: WeakValueDictionary[Hashable, _Call]
    ) -> None:
        self.shared = shared
        self.max_size = max_size
        self.previous = previous
        self.calls: dict[Hashable, list[_Call]] = {}
        self.size = 0
        self.is_recent = True


_current: Final = ContextVar[_Memo | None]("label_memo", default=None)


class LabelCache:
    """The label work of recent queries. As it fills up, the largest queries do without it, and none evicts another.

    It is safe for threads without a lock: a race can only lose an entry, or miscount the size until ``expire``.
    """

    def __init__(self) -> None:
        self._memos: dict[Hashable, _Memo] = {}
        self._shared = WeakValueDictionary[Hashable, _Call]()
        """The memos' large calls, by their ``_outline``."""
        self._queries = 0
        self.size = 0
        """The estimated memory in bytes, without the label sets that came from the storage."""

    def run[T](self, query: Hashable, evaluate: Callable[[], T], share: float = INSTANT_SHARE) -> T:
        """Call ``evaluate`` with the label work of the last successful run for ``query`` at its disposal."""
        previous = self._memos.get(query)
        calls, held = (previous.calls, previous.size) if previous else ({}, 0)
        memo = _Memo(calls, (MAX_BYTES - self.size + held) * share, self._shared)
        token = _current.set(memo)
        try:
            result = evaluate()
        finally:
            _current.reset(token)
        memo.previous = {}
        if replaced := self._memos.pop(query, None):
            self.size -= replaced.size
        if 0 < memo.size <= MAX_BYTES - self.size:
            self._memos[query] = memo
            self.size += memo.size
        self._queries += 1
        if self._queries >= EXPIRY_QUERIES:
            self.expire()
        return result

    def expire(self) -> None:
        """Drop the queries that have not run since the previous call."""
        recent = {query: memo for query, memo in self._memos.copy().items() if memo.is_recent}
        for memo in recent.values():
            memo.is_recent = False
        self._memos, self.size, self._queries = recent, sum(memo.size for memo in recent.values()), 0


def stop_caching() -> None:
    """Keep the rest of the current evaluation, with the call in progress, out of the cache."""
    _current.set(None)


def reusable[Function: Callable[..., Any]](function: Function) -> Function:
    """Memoize a pure function of lists with an item per series. Its arguments are positional and compared by ``==``."""

    def compute(arguments: tuple[Any, ...], _previous: _Call | None) -> _Call:
        rows = sum(len(argument) for argument in arguments if isinstance(argument, list))
        return _Call(arguments, function(*arguments), _CALL_BYTES + rows * _ROW_BYTES)

    return _memoized(function, compute)


def per_series[Function: Callable[..., Any]](function: Function) -> Function:
    """Memoize a pure function that maps each series on its own to a label set, so that only new series are computed.

    Its arguments are one or more parallel lists of label sets, and then parameters that are not lists.
    """

    def compute(arguments: tuple[Any, ...], previous: _Call | None) -> _Call:
        width = sum(isinstance(argument, list) for argument in arguments)
        columns, parameters = arguments[:width], arguments[width:]
        if previous is None or previous.arguments[width:] != parameters:
            result = function(*arguments)
        else:
            known = dict(zip(_identities(previous.arguments[:width]), previous.result, strict=True))
            result = list(map(known.get, _identities(columns)))
            new_rows = [row for row, labels in enumerate(result) if labels is None]
            computed = function(*([column[row] for row in new_rows] for column in columns), *parameters)
            for row, labels in zip(new_rows, computed, strict=True):
                result[row] = labels
        size = _CALL_BYTES + len(result) * _ROW_BYTES + len(set(map(id, result))) * _LABEL_SET_BYTES
        return _Call(arguments, result, size)

    return _memoized(function, compute)


def _identities(columns: Sequence[list[Any]]) -> Iterable[Hashable]:
    """Identify each row by its objects, which is much cheaper than hashing labels. A ``_Call`` keeps them alive."""
    return map(id, columns[0]) if len(columns) == 1 else zip(*(map(id, column) for column in columns), strict=True)


def _outline(arguments: tuple[Any, ...]) -> Hashable:
    """Return a key that takes constant time, and that different arguments seldom share."""
    ends = [(len(rows), id(rows[0]), id(rows[-1])) for rows in arguments if isinstance(rows, list) and rows]
    return *ends, *(parameter for parameter in arguments if isinstance(parameter, str | frozenset))


def _memoized[Function: Callable[..., Any]](
    function: Function, compute: Callable[[tuple[Any, ...], _Call | None], _Call]
) -> Function:
    def shared_or_computed(memo: _Memo, arguments: tuple[Any, ...], previous: _Call | None) -> _Call:
        if not isinstance(arguments[0], list) or len(arguments[0]) < _MIN_SHARED_ROWS:
            return compute(arguments, previous)
        key = function, _outline(arguments)
        call = memo.shared.get(key)
        if call is None or call.arguments != arguments:
            call = memo.shared[key] = compute(arguments, previous)
        return call

    @wraps(function)
    def memoized(*arguments: Any) -> Any:
        memo = _current.get()
        if memo is None:
            return function(*arguments)
        calls, previous_calls = memo.calls.setdefault(function, []), memo.previous.get(function, ())
        call = previous_calls[len(calls)] if len(calls) < len(previous_calls) else None
        if call is None or call.arguments != arguments:
            call = shared_or_computed(memo, arguments, call)
        elif call.arguments[0] is not arguments[0]:  # the newer objects will compare faster next time
            call.arguments = arguments
        if memo.size + call.size > memo.max_size:
            stop_caching()
        elif _current.get() is memo:
            memo.size += call.size
            calls.append(call)
        return call.result

    return cast("Function", memoized)
