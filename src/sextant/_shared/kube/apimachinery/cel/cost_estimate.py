"""Worst-case cost estimation of a checked expression, with the formulas of cel-go and Kubernetes.

Costs depend on sizes. A size comes from a literal, from a function's formula, or from the schema, where it is looked up
by the value's *path*: a variable, then fields, ``@items`` and ``@keys``. Any other size is unbounded.

The lookup skips a path's first step and starts at ``self``, even if the path began at a function's result. That is
upstream's oddity, kept because it decides which definitions are accepted.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from sextant._shared.kube.apimachinery.cel.call_estimates import UNBOUNDED, Operand, estimate_call, sorting
from sextant._shared.kube.apimachinery.cel.syntax import (
    RESERVED,
    Call,
    Comprehension,
    Let,
    ListOf,
    Literal,
    MapOf,
    Name,
    Node,
    Select,
)
from sextant._shared.kube.apimachinery.cel.types import BOOL, DOUBLE, DURATION, DYN, INT, TIMESTAMP, UINT, Type

_SCALARS: Final = (BOOL, DOUBLE, DURATION, INT, TIMESTAMP, UINT)
_NEW_LIST: Final = 10
_NEW_MAP: Final = 30
# What the expansion of a macro costs besides its expressions: once, and in each iteration.
_MACRO_COSTS: Final = {
    "all": (1, 3),
    "exists": (1, 4),
    "exists_one": (2, 2),
    "filter": (11, 13),
    "map": (11, 12),
    "sortBy": (23, 12),
    "transformMap": (31, 3),
    "transformMapEntry": (31, 2),
}


class Estimate(NamedTuple):
    """An estimated cost. ``size`` is the value's length in characters or elements."""

    cost: int
    size: int = 0


class _Entries(NamedTuple):
    """The largest key and value of a list or map that the expression itself builds."""

    key: int
    value: int


class _Value(NamedTuple):
    cost: int
    size: int = UNBOUNDED
    path: tuple[str, ...] = ()
    entries: _Entries | None = None


_Locals = Mapping[str, _Value]


def estimate(node: Node, root: Type | None = None) -> Estimate:
    """Estimate an expression. ``root`` is the type of ``self``; by default, that of the first variable."""
    found = _Estimator(root).value(node, {})
    return Estimate(min(found.cost, UNBOUNDED), found.size)


class _Estimator:
    def __init__(self, root: Type | None) -> None:
        self._root = root

    def value(self, node: Node, scope: _Locals) -> _Value:
        match node:
            case Literal():
                return _Value(0, len(node.value) if isinstance(node.value, str | bytes) else 1)
            case Name():
                self._root = self._root or node.type
                known = scope.get(node.name) or _Value(1, path=(node.name,))
                return known._replace(cost=1, size=self._size(known.path, node.type, known.size))
            case Select():
                return self._select(node, self.value(node.operand, scope))
            case ListOf():
                items = [self.value(item, scope) for item in node.items]
                return _Value(_NEW_LIST + _total(items), len(items), entries=_Entries(1, _largest(items)))
            case MapOf():
                keys = [self.value(key, scope) for key, _, _ in node.entries]
                values = [self.value(value, scope) for _, value, _ in node.entries]
                entries = _Entries(_largest(keys), _largest(values))
                return _Value(_NEW_MAP + _total(keys + values), len(keys), entries=entries)
            case Let():
                return self._let(node, scope)
            case Comprehension():
                return self._loop(node, scope)
            case Call():
                return self._call(node, scope)
            case _:
                raise TypeError(node)

    def _size(self, path: tuple[str, ...], kind: Type, otherwise: int = UNBOUNDED) -> int:
        declared = self._root if path else None
        for step in path[1:]:
            declared = declared and _below(declared, step)
        if declared is not None:
            return declared.max_size
        plain = kind.params[0] if kind.name == "optional_type" and kind.params else kind
        return 1 if plain in _SCALARS else otherwise

    def _select(self, node: Select, operand: _Value) -> _Value:
        if node.is_test:
            return _Value(operand.cost, 1)
        if node.is_optional:
            return _Value(operand.cost + 1, self._size((), node.type))
        path = (*operand.path, node.field_name)
        own = 0 if node.operand.type.name in {"dyn", "optional_type"} else 1
        return _Value(operand.cost + own, self._size(path, node.type), path)

    def _let(self, node: Let, scope: _Locals) -> _Value:
        bound = self.value(node.value, scope)
        if node.kind == "bind":
            result = self.value(node.result, {**scope, node.name: bound})
            return result._replace(cost=_NEW_LIST + bound.cost + result.cost, path=())
        # The optional is evaluated twice, for hasValue() and value(), and optMap wraps the result.
        result = self.value(node.result, {**scope, node.name: _Value(1)})
        cost = 2 * (bound.cost + 1) + _NEW_LIST + result.cost + (node.kind == "optMap")
        return _Value(cost, self._size((), node.type))

    def _loop(self, node: Comprehension, scope: _Locals) -> _Value:
        over, is_list = self.value(node.over, scope), node.over.type.name == "list"
        entries = over.entries or _Entries(UNBOUNDED, UNBOUNDED)
        key = _Value(1, entries.key, (*over.path, "@keys"))
        item = _Value(1, entries.value, (*over.path, "@items"))
        bound = [key, item] if len(node.variables) == 2 else [item if is_list else key]
        inner = {**scope, **dict(zip(node.variables, bound, strict=True))}
        body = [self.value(part, inner) for part in (node.condition, node.result) if part is not None]
        once, each = _MACRO_COSTS[node.kind]
        cost = over.cost + once + over.size * (each + _total(body))
        if node.kind == "sortBy" and node.result is not None:
            return _Value(cost + sorting(over.size, node.result.type), min(over.size**2, UNBOUNDED))
        if node.kind == "filter":
            kept = self._size(bound[0].path, DYN, bound[0].size)
            return _Value(cost, over.size, entries=_Entries(1, kept))
        if node.kind == "map":
            return _Value(cost, over.size, entries=_Entries(1, body[-1].size))
        return _Value(cost, 1 if node.type == BOOL else over.size)

    def _call(self, node: Call, scope: _Locals) -> _Value:
        nodes = [*([node.target] if node.target is not None else []), *node.arguments]
        given = [self.value(argument, scope) for argument in nodes]
        if node.function == "_?_:_":
            condition, yes, no = given
            return _Value(condition.cost + max(yes.cost, no.cost), _largest([yes, no]), entries=_union(yes, no))
        if node.function == "dyn":
            return given[0]._replace(cost=given[0].cost + 1, path=())
        if node.function == "_[_]" and nodes[0].type.name != "optional_type":
            path, entries = (*given[0].path, "@items"), given[0].entries
            return _Value(_total(given) + 1, entries.value if entries else self._size(path, node.type), path)
        cost, size = estimate_call(node.function, list(map(self._operand, nodes, given, strict=False)))
        size = self._size((), node.type) if size is None else min(size, UNBOUNDED)
        return _Value(_total(given) + cost, size, entries=_union(*given) if node.function == "_+_" else None)

    def _operand(self, node: Node, value: _Value) -> Operand:
        item_size = self._size((*value.path, "@items"), DYN) if value.path else UNBOUNDED
        return Operand(node.type, value.size, item_size, node.value if isinstance(node, Literal) else None)


def _below(declared: Type, step: str) -> Type | None:
    if step == "@items":
        return declared.params[-1] if declared.params else None
    if step == "@keys":
        return declared.params[0] if declared.name == "map" else None
    return None if step in RESERVED else (declared.fields or {}).get(step)  # upstream knows only the escaped name


def _total(values: list[_Value]) -> int:
    return sum(value.cost for value in values)


def _largest(values: list[_Value]) -> int:
    return max((value.size for value in values), default=0)


def _union(left: _Value, right: _Value) -> _Entries | None:
    if left.entries is None or right.entries is None:
        return None
    return _Entries(max(left.entries.key, right.entries.key), max(left.entries.value, right.entries.value))
