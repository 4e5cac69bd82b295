"""A lower bound on an expression's cost for given variables, to stop early when it exceeds the budget.

Only comprehension iterations that cannot be short-circuited are counted, charged or not.
An evaluation that fails may cost less.
"""

import math
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from sextant._shared.kube.apimachinery.cel.evaluation import FALLBACKS, SLICE, Budget, Compiler, Scope, iteration_cost
from sextant._shared.kube.apimachinery.cel.syntax import Call, Comprehension, Let, ListOf, Node, Select
from sextant._shared.kube.apimachinery.cel.values import EvaluationError, Lazy

_UNKNOWN: Final = object()
type _Known = dict[str, Any]


class MinimumCost(NamedTuple):
    """The minimum cost of a true and of a false result; infinite if that result is impossible.

    Non-boolean values have the same cost in both. ``size`` is the minimum number of elements.
    """

    if_true: float = 0
    if_false: float = 0
    size: int = 0

    @property
    def cost(self) -> float:
        return min(self.if_true, self.if_false)

    def negated(self) -> MinimumCost:
        return MinimumCost(self.if_false, self.if_true)

    def after(self, cost: float) -> MinimumCost:
        return MinimumCost(self.if_true + cost, self.if_false + cost, self.size)


def least_cost(tree: Node, compiler: Compiler, variables: Mapping[str, Any]) -> MinimumCost:
    """Return a lower bound on the cost of evaluating a CEL expression with the given variables.

    Subexpressions without comprehensions are evaluated, within a small budget, to find their values.
    """
    known = {name: one.so_far() if isinstance(one, Lazy) else one for name, one in variables.items()}
    try:
        return _CostBounder(compiler).least(tree, known)
    except RecursionError:
        return MinimumCost()


class _CostBounder:
    """Computes cost bounds. Loop variables are unknown, so a part that evaluates without them is loop-invariant."""

    def __init__(self, compiler: Compiler) -> None:
        self._compiler = compiler
        self._budget = Budget(4 * SLICE)

    def least(self, node: Node | None, known: _Known) -> MinimumCost:
        if node is not None and node not in self._compiler.looping:
            value = self._value(node, known)
            size = len(value) if type(value) in (list, dict) else 0
            return MinimumCost(math.inf if value is False else 0, math.inf if value is True else 0, size)
        match node:
            case Comprehension():
                return self._loop(node, known)
            case Call():
                return self._call(node, known)
            case Let(kind="bind"):
                value = self._value(node.value, known)
                inner = _without(known, node.name) if value is _UNKNOWN else {**known, node.name: value}
                return self.least(node.result, inner)
            case Select():
                return MinimumCost().after(self.least(node.operand, known).cost)
            case ListOf():
                return MinimumCost().after(sum(self.least(item, known).cost for item in node.items))
            case _:
                return MinimumCost()

    def _value(self, node: Node, known: _Known) -> Any:
        if node in self._compiler.looping:
            return _UNKNOWN
        try:
            return self._compiler.make(node)(Scope(known, self._budget))
        except EvaluationError:
            return _UNKNOWN

    def _call(self, node: Call, known: _Known) -> MinimumCost:
        parts = [self.least(argument, known) for argument in (node.target, *node.arguments) if argument is not None]
        match node.function:
            case "!_":
                return parts[0].negated()
            case "_&&_":
                return _conjunction(parts)
            case "_||_":
                return _conjunction([part.negated() for part in parts]).negated()
            case "_?_:_":
                yes, no = parts[1].after(parts[0].if_true), parts[2].after(parts[0].if_false)
                return MinimumCost(min(yes.if_true, no.if_true), min(yes.if_false, no.if_false))
            case name if name in {"_[_]", "_[?_]", *FALLBACKS}:
                return MinimumCost().after(parts[0].cost)
            case _:
                return MinimumCost().after(sum(part.cost for part in parts))

    def _loop(self, node: Comprehension, known: _Known) -> MinimumCost:
        over, inner = self.least(node.over, known), _without(known, *node.variables)
        step = self.least(node.condition or node.result, inner).after(iteration_cost(node))
        if node.kind == "all":
            found = _every(over.size, step)
        elif node.kind == "exists":
            found = _every(over.size, step.negated()).negated()
        else:
            size = over.size if node.kind == "map" and node.condition is None else 0
            found = MinimumCost(size=size).after(over.size and over.size * max(step.cost, 1))
        return found.after(over.cost)


def _conjunction(parts: list[MinimumCost]) -> MinimumCost:
    return MinimumCost(sum(part.if_true for part in parts), min(part.if_false for part in parts))


def _every(iterations: int, step: MinimumCost) -> MinimumCost:
    return MinimumCost(iterations and iterations * step.if_true, step.if_false)


def _without(known: _Known, *names: str) -> _Known:
    return {name: value for name, value in known.items() if name not in names}
