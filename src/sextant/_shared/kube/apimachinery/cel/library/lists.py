"""The CEL list and set functions, from Kubernetes' list library and cel-go's extensions."""

from functools import cmp_to_key
from itertools import pairwise
from typing import Any, Final

from sextant._shared.kube.apimachinery.cel.functions import Library, no_overload
from sextant._shared.kube.apimachinery.cel.library.standard import add, check_comparable
from sextant._shared.kube.apimachinery.cel.step_costs import NEW_LIST
from sextant._shared.kube.apimachinery.cel.values import NONE, Duration, EvaluationError, Optional, Timestamp, equal

LISTS: Final = Library()
define = LISTS.define
_COMPARABLE: Final = ("int", "uint", "double", "bool", "duration", "timestamp", "string", "bytes")
MAX_RANGE: Final = 1_000_000
_CALL_WITH_NEW_LIST: Final = 1 + NEW_LIST


def each(many: Any, *_: Any) -> int:
    return 1 + (len(many) if isinstance(many, list) else 0)


def _scan_cost(many: Any, *_: Any) -> int:
    return _traversal(many, {})[0]


def _scan_work(many: Any, *_: Any) -> int:
    return _traversal(many, {})[1] // 10


def _traversal(value: Any, seen: dict[int, tuple[int, int]]) -> tuple[int, int]:
    """Return the cost of visiting all values within ``value``, and their number. Short strings are free.

    ``seen`` has the results by identity, since an expression can put one list into another many times.
    """
    if isinstance(value, str | bytes):
        return len(value.encode() if isinstance(value, str) and not value.isascii() else value) // 10, 1
    if not isinstance(value, list | dict):
        return 1, 1
    if id(value) not in seen:
        cost, count = 0, 1
        for part in value if isinstance(value, list) else (*value, *value.values()):
            part_cost, part_count = _traversal(part, seen)
            cost += part_cost
            count += part_count
            if max(cost, count // 10) > MAX_RANGE:  # more than any evaluation may spend
                break
        seen[id(value)] = cost, count
    return seen[id(value)]


def sorting_cost(many: Any) -> int:
    """Return the cost of comparing each item with every other, which upstream also charges for sorting."""
    factor = 2.1 if many and isinstance(many, list) and isinstance(many[0], str | bytes) else 2
    return int(len(many) ** 2 * factor) + _CALL_WITH_NEW_LIST


def _flattening_cost(many: list[Any], depth: int = 1) -> int:
    return len(many) * (1 if depth < 0 else depth) + _CALL_WITH_NEW_LIST


def product(left: Any, right: Any, *_: Any) -> int:
    return 1 + (len(left) * len(right) if isinstance(left, list) and isinstance(right, list) else 0)


def _of(name: str, result: str, kinds: tuple[str, ...] = _COMPARABLE) -> list[str]:
    return [f"(list<{kind}>).{name}() {result or kind}" for kind in kinds]


@define(*_of("isSorted", "bool"), cost=_scan_cost, work=_scan_work)
def is_sorted(many: list[Any]) -> bool:
    return all(_compare(one, other) <= 0 for one, other in pairwise(many))


@define(*_of("sum", "", ("int", "uint", "double", "duration")), cost=_scan_cost, work=_scan_work)
def total(many: list[Any]) -> Any:
    if not many:
        return 0
    found = many[0]
    for element in many[1:]:
        found = add(found, element)
    return found


@define(*_of("min", ""), cost=_scan_cost, work=_scan_work)
def smallest(many: list[Any]) -> Any:
    return _sorted(many, "min")[0]


@define(*_of("max", ""), cost=_scan_cost, work=_scan_work)
def largest(many: list[Any]) -> Any:
    return _sorted(many, "max")[-1]


def _sorted(many: list[Any], name: str) -> list[Any]:
    if not many:
        raise EvaluationError(f"{name} called on empty list")
    return sorted(many, key=cmp_to_key(_compare))


def _compare(one: Any, other: Any) -> int:
    check_comparable("_<_", one, other)
    return int(one > other) - int(one < other)


@define("(list<A>).indexOf(A) int", cost=_scan_cost, work=_scan_work)
def index_of(many: list[Any], value: Any) -> int:
    return next((place for place, one in enumerate(many) if equal(one, value)), -1)


@define("(list<A>).lastIndexOf(A) int", cost=_scan_cost, work=_scan_work)
def last_index_of(many: list[Any], value: Any) -> int:
    return next((place for place in range(len(many) - 1, -1, -1) if equal(many[place], value)), -1)


@define("(dyn).includes(dyn) bool", cost=_scan_cost, work=_scan_work)
def includes(many: Any, value: Any) -> bool:
    return any(equal(element, value) for element in many) if isinstance(many, list) else equal(many, value)


# ---------------------------------------------------------------------------------------------------------------- shape
@define(
    "(list<A>).slice(int,int) list<A>",
    cost=lambda many, start, end: _CALL_WITH_NEW_LIST + min(abs(end - start), len(many)),
)
def cut(many: list[Any], start: int, end: int) -> list[Any]:
    if start < 0 or end < 0:
        raise EvaluationError(f"cannot slice({start}, {end}), negative indexes not supported")
    if start > end:
        raise EvaluationError(f"cannot slice({start}, {end}), start index must be less than or equal to end index")
    if end > len(many):
        raise EvaluationError(f"cannot slice({start}, {end}), list is length {len(many)}")
    return many[start:end]


@define("(list<list<A>>).flatten() list<A>", "(list<dyn>).flatten(int) list<dyn>", cost=_flattening_cost, work=each)
def flatten(many: list[Any], depth: int = 1) -> list[Any]:
    if depth < 0:
        raise EvaluationError("level must be non-negative")
    found: list[Any] = []
    for element in many:
        if isinstance(element, list) and depth:
            found += flatten(element, depth - 1)
        else:
            found.append(element)
    return found


@define("(list<A>).distinct() list<A>", cost=sorting_cost)
def distinct(many: list[Any]) -> list[Any]:
    found: list[Any] = []
    for element in many:
        if not any(equal(element, other) for other in found):
            found.append(element)
    return found


@define("lists.range(int) list<int>", cost=lambda count: _CALL_WITH_NEW_LIST + max(count, 0))
def numbers(count: int) -> list[int]:
    if count > MAX_RANGE:
        raise EvaluationError(f"lists.range({count}) is too long")
    return list(range(count))


@define("(list<A>).reverse() list<A>", cost=lambda many: _CALL_WITH_NEW_LIST + len(many))
def reverse(many: list[Any]) -> list[Any]:
    return many[::-1]


@define(
    *(f"(list<{kind}>).sort() list<{kind}>" for kind in _COMPARABLE),
    cost=sorting_cost,
    work=lambda many: 1 + len(many) * max(len(many).bit_length(), 1),
)
def sort(many: list[Any]) -> list[Any]:
    if many and not isinstance(many[0], int | float | str | bytes | Duration | Timestamp):
        raise no_overload("sort", many)
    return sorted(many, key=cmp_to_key(_compare))


@define("(list<A>).first() optional<A>")
def first(many: list[Any]) -> Any:
    return _end(many, 0)


@define("(list<A>).last() optional<A>")
def last(many: list[Any]) -> Any:
    return _end(many, -1)


def _end(many: list[Any], place: int) -> Any:
    return Optional(many[place], has_value=True) if many else NONE


# ----------------------------------------------------------------------------------------------------------------- sets
@define("sets.contains(list<A>,list<A>) bool", cost=product)
def has_all(many: list[Any], wanted: list[Any]) -> bool:
    return all(any(equal(element, other) for other in many) for element in wanted)


@define("sets.equivalent(list<A>,list<A>) bool", cost=lambda one, other: 2 * product(one, other) - 1)
def equivalent(many: list[Any], other: list[Any]) -> bool:
    return has_all(many, other) and has_all(other, many)


@define("sets.intersects(list<A>,list<A>) bool", cost=product)
def intersects(many: list[Any], other: list[Any]) -> bool:
    return any(any(equal(element, two) for two in many) for element in other)
