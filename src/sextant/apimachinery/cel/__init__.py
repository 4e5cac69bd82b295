"""The Common Expression Language, as Kubernetes uses it in validation rules, admission policies and match conditions.

``compile_expression`` checks a text against the types of its variables and returns what runs it. Pure: no I/O, no clock; what an
evaluation may cost is bounded.
Upstream counterpart: github.com/google/cel-go with k8s.io/apiserver/pkg/cel.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from sextant.apimachinery.cel.checking import Checker
from sextant.apimachinery.cel.estimation import estimate
from sextant.apimachinery.cel.evaluation import PER_CALL, Budget, CostLimitError, Maker, Run, Scope
from sextant.apimachinery.cel.functions import Overload
from sextant.apimachinery.cel.library import KUBERNETES
from sextant.apimachinery.cel.schema import type_of_schema, unescape
from sextant.apimachinery.cel.syntax import CompileError, parse
from sextant.apimachinery.cel.types import Type
from sextant.apimachinery.cel.values import EvaluationError

__all__ = [
    "Budget",
    "CompileError",
    "CostLimitError",
    "EvaluationError",
    "Program",
    "compile_expression",
    "type_of_schema",
]

_HOPELESS = 10 * PER_CALL


class Program:
    """A checked expression. ``type`` is that of its value; ``variables`` are those that it looks at."""

    __slots__ = ("_run", "source", "type", "variables", "worst_cost")

    def __init__(self, source: str, found: Type, run: Run, variables: frozenset[str], worst_cost: int) -> None:
        self.source = source
        self.type = found
        self._run = run
        self.variables = variables
        self.worst_cost = worst_cost

    def evaluate(self, variables: Mapping[str, Any], budget: Budget | None = None) -> Any:
        """Return the value for these variables, which are JSON documents or values of the language.

        Raises:
            EvaluationError: there is none.
            CostLimitError: finding it costs more than ``budget`` has left, or than one call may.

        """
        budget = budget or Budget()
        held_back = max(budget.left - PER_CALL, 0)
        budget.left -= held_back
        try:
            return self._run(Scope(dict(variables), budget))
        finally:
            budget.left += held_back


def compile_expression(
    source: str, variables: Mapping[str, Type], functions: Mapping[str, Sequence[Overload]] = KUBERNETES
) -> Program:
    """Parse and check ``source``.

    Raises:
        CompileError: it cannot have a value; the message shows every problem with its place.

    """
    tree = parse(source)
    checker = Checker(source, variables, functions)
    try:
        found = checker.check(tree)
        run, cost = Maker(checker.chosen, unescape).make(tree), estimate(tree).cost
    except RecursionError:
        raise CompileError(source, [(0, "expression recursion limit exceeded")]) from None
    if cost > _HOPELESS and "self" not in variables:  # without a schema the estimate comes from literals alone
        run = _exhaust
    return Program(source, found, run, frozenset(checker.used & variables.keys()), cost)


def _exhaust(scope: Scope) -> None:
    scope.budget.spend(PER_CALL + 1)
