"""Worst-case cost estimation of a checked expression, with the formulas of cel-go and Kubernetes.

A size not known from a schema or literal counts as 0, so nothing is rejected that upstream accepts.
"""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from sextant.apimachinery.cel.syntax import Call, Comprehension, Let, ListOf, Literal, MapOf, Name, Node, Select

# What the expansion of a macro costs in each turn, besides its expressions.
_TURN: Final = {"all": 3, "exists": 4, "exists_one": 2, "filter": 13, "map": 12}
_COMPARISONS: Final = frozenset({"_==_", "_!=_", "_<_", "_<=_", "_>_", "_>=_"})
_SCANS: Final = frozenset({"isSorted", "sum", "max", "min", "indexOf", "lastIndexOf", "includes"})
_REWRITES: Final = {"lowerAscii": 1, "upperAscii": 1, "substring": 1, "trim": 1, "split": 2, "replace": 2}
_PARSERS: Final = frozenset({"url", "ip", "cidr", "isIP", "isCIDR", "quantity", "isQuantity", "semver", "isSemver"})


class Estimate(NamedTuple):
    """An estimated cost. ``size`` is the value's length in characters or elements."""

    cost: int
    size: int = 0


def estimate(node: Node) -> Estimate:
    match node:
        case Literal():
            return Estimate(0, len(node.value) if isinstance(node.value, str | bytes) else 1)
        case Name():
            return Estimate(1, node.type.max_size)
        case Select():
            return Estimate(estimate(node.operand).cost + (not node.is_test), node.type.max_size)
        case ListOf():
            return Estimate(10 + _total(*node.items), len(node.items))
        case MapOf():
            return Estimate(30 + sum(_total(key, value) for key, value, _ in node.entries), len(node.entries))
        case Let():
            return Estimate(_total(node.value, node.result))
        case Comprehension():
            over, turn = estimate(node.over), _TURN.get(node.kind, 2) + _total(node.condition, node.result)
            return Estimate(over.cost + over.size * turn + 1, 1 if node.type.name == "bool" else over.size)
        case Call():
            return _call(node)
        case _:
            raise TypeError(node)


def _total(*nodes: Node | None) -> int:
    return sum(estimate(node).cost for node in nodes if node is not None)


def _call(node: Call) -> Estimate:
    operands = [*([node.target] if node.target is not None else []), *node.arguments]
    given = list(map(estimate, operands))
    if node.function == "_?_:_":
        return Estimate(
            given[0].cost + max(argument.cost for argument in given[1:]), max(argument.size for argument in given[1:])
        )
    own = _function(node, operands, [argument.size for argument in given]) if operands else Estimate(1)
    return Estimate(own.cost + sum(argument.cost for argument in given), own.size)


def _function(node: Call, operands: Sequence[Node], sizes: Sequence[int]) -> Estimate:
    name, first, last = node.function, operands[0].type, operands[-1]
    count = last.value if isinstance(last, Literal) and isinstance(last.value, int) else None
    if name in {"_&&_", "_||_"}:
        return Estimate(0)
    if name in _COMPARISONS:
        return Estimate(_reading(min(sizes)) if name in {"_==_", "_!=_"} or first.name in {"string", "bytes"} else 1)
    if name == "_+_" and first.name in {"string", "bytes", "list"}:
        return Estimate(1 if first.name == "list" else _reading(sum(sizes)), sum(sizes))
    if name == "@in" and last.type.name == "list":
        return Estimate(sizes[1])
    if name in {"matches", "find", "findAll"}:
        return Estimate(_reading(sizes[0] + 1) * math.ceil(sizes[1] / 4), 0 if name == "matches" else sizes[0])
    if name == "contains":
        return Estimate(_reading(sizes[0]) * _reading(sizes[1]))
    if name in {"startsWith", "endsWith"} or name in _PARSERS:
        return Estimate(_reading(sizes[-1]))
    if name in _SCANS:
        return Estimate(sizes[0] * (1 + _reading(first.params[0].max_size)) if first.params else _reading(sizes[0]))
    if name in _REWRITES:
        return Estimate(_reading(sizes[0] * _REWRITES[name]), max(count, 0) if name == "split" and count else sizes[0])
    if name.startswith("sets."):
        return Estimate(1 + sizes[0] * sizes[1])
    if name == "lists.range" and count:
        return Estimate(abs(count), abs(count))
    return Estimate(1, node.type.max_size if name == "_[_]" else 0)


def _reading(characters: int) -> int:
    return -(-characters // 10)
