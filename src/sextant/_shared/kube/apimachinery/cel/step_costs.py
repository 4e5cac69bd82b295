"""What cel-go charges at run time for the steps of an expression. Upstream counterpart: interpreter/runtimecost.go.

cel-go plans a variable with the fields and indexes after it as one *attribute*, which costs 1, and 1 for each of those
qualifiers. It expands a macro into a loop over an accumulator, and charges the steps of that expansion.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from sextant._shared.kube.apimachinery.cel.functions import Cost, Overload
from sextant._shared.kube.apimachinery.cel.syntax import Call, Comprehension, ListOf, Literal, MapOf, Name, Node, Select

NEW_LIST: Final = 10
NEW_MAP: Final = 30
NEW_OBJECT: Final = 40
_CONVERSIONS: Final = frozenset(
    {"bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"}
)
_PRICED_BY_OVERLOAD: Final = frozenset({"_+_", "_<_", "_<=_", "_>_", "_>=_", "@in", "bytes", "string", "sort"})


class LoopCosts(NamedTuple):
    """The cost of a macro's expansion, without that of the expressions given to it."""

    each: int = 0
    accepted: int = 0
    """For an element that meets the condition."""
    early_exit: int = 0
    result: int = 1


def loop_costs(node: Comprehension) -> LoopCosts:
    match node.kind:
        case "all":
            return LoopCosts(each=3, early_exit=2)
        case "exists":
            return LoopCosts(each=4, early_exit=3)
        case "exists_one":
            return LoopCosts(accepted=2, result=2)
        case "filter":
            step = 3 + NEW_LIST  # accumulator + [element]
        case "transformMap":
            step = 3  # insert(accumulator, key, ...)
        case "transformMapEntry":
            step = 2  # insert(accumulator, ...)
        case _:
            step = 2 if is_constant(node.result) else 2 + NEW_LIST  # accumulator + [...]
    if node.condition is not None:
        return LoopCosts(accepted=step)
    return LoopCosts(each=step, result=3 if node.kind == "sortBy" else 1)


def cost_and_work(overloads: Sequence[Overload], cost: Cost | None) -> tuple[Cost | None, Cost | None]:
    """Return what a call is charged, and its work. ``cost`` is that of the overload which runs.

    Some functions cost only 1 if their overload is not known until run time.
    """
    work = next((overload.work for overload in overloads if overload.work), None)
    if len(overloads) > 1 and overloads[0].name in _PRICED_BY_OVERLOAD:
        return None, work or cost
    return cost, work


def is_constant(node: Node | None) -> bool:
    """Whether upstream evaluates this while compiling: literals, and lists, maps and conversions of constants."""
    match node:
        case ListOf():
            return all(map(is_constant, node.items))
        case MapOf():
            return not node.type_name and all(is_constant(key) and is_constant(one) for key, one, _ in node.entries)
        case Call():
            return node.function in _CONVERSIONS and node.target is None and all(map(is_constant, node.arguments))
        case _:
            return isinstance(node, Literal)


def is_attribute(node: Node) -> bool:
    """Whether a field or index after ``node`` extends an attribute. After anything else it starts one."""
    return _is_conditional(_root_of(node)) or is_charged_attribute(node)


def is_charged_attribute(node: Node) -> bool:
    root = _root_of(node)
    if root is not node:
        return not _is_conditional(root)
    return isinstance(node, Name) and node.type.name != "type"


def _is_conditional(node: Node) -> bool:
    return isinstance(node, Call) and node.function == "_?_:_"


def _root_of(node: Node) -> Node:
    """Return ``node`` without its qualifiers."""
    if isinstance(node, Select) and not node.is_test:
        return _root_of(node.operand)
    if isinstance(node, Call) and node.function in ("_[_]", "_[?_]"):
        return _root_of(node.arguments[0])
    return node
