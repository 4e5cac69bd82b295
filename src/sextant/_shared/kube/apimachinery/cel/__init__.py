"""The Common Expression Language (CEL), as used in validation rules, admission policies and match conditions.

``compile_expression`` type-checks an expression and returns a Program. Evaluation does no I/O, reads no clock and has a
bounded cost. Upstream counterpart: github.com/google/cel-go with k8s.io/apiserver/pkg/cel.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from sextant._shared.kube.apimachinery.cel.checker import Checker
from sextant._shared.kube.apimachinery.cel.cost_bound import MinimumCost, least_cost
from sextant._shared.kube.apimachinery.cel.cost_estimate import estimate
from sextant._shared.kube.apimachinery.cel.evaluation import (
    PER_CALL,
    SLICE,
    Budget,
    Compiler,
    CostLimitError,
    Run,
    Scope,
)
from sextant._shared.kube.apimachinery.cel.functions import Overload
from sextant._shared.kube.apimachinery.cel.library import KUBERNETES
from sextant._shared.kube.apimachinery.cel.schema import type_of_schema, unescape
from sextant._shared.kube.apimachinery.cel.syntax import CompileError, parse
from sextant._shared.kube.apimachinery.cel.types import Type
from sextant._shared.kube.apimachinery.cel.values import EvaluationError

__all__ = [
    "Budget",
    "CompileError",
    "CostLimitError",
    "EvaluationError",
    "Program",
    "compile_expression",
    "type_of_schema",
]

type _Foresee = Callable[[Mapping[str, Any]], MinimumCost]


class Program:
    """A compiled expression. ``type`` is its result type; ``variables`` are the variables that it references."""

    __slots__ = ("_foresee", "_run", "source", "type", "variables", "worst_cost")

    def __init__(
        self,
        source: str,
        found: Type,
        run: Run,
        variables: frozenset[str],
        worst_cost: int,
        foresee: _Foresee | None = None,
    ) -> None:
        self.source = source
        self.type = found
        self._run = run
        self.variables = variables
        self.worst_cost = worst_cost
        self._foresee = foresee

    def evaluate(self, variables: Mapping[str, Any], budget: Budget | None = None, *, must_hold: bool = False) -> Any:
        """Evaluate the expression. Variables are JSON documents or CEL values.

        A long evaluation stops early once it cannot finish within its budget. ``must_hold`` is for callers that treat
        false and errors alike: evaluation then also stops when only a false result is affordable.

        Raises:
            EvaluationError: the evaluation failed.
            CostLimitError: the cost exceeds the remaining ``budget`` or the per-call limit.

        """
        budget = budget or Budget()
        held_back = max(budget.left - PER_CALL, 0)
        budget.left -= held_back
        uncharged_held_back = max(budget.uncharged_left - PER_CALL, 0)
        budget.uncharged_left -= uncharged_held_back
        outer = budget.review
        budget.review = self._foresee and partial(
            _review, self._foresee, variables, budget, budget.left + budget.uncharged_left, must_hold=must_hold
        )
        try:
            return self._run(Scope(dict(variables), budget))
        finally:
            budget.left += held_back
            budget.uncharged_left += uncharged_held_back
            budget.review = outer


def _review(foresee: _Foresee, variables: Mapping[str, Any], budget: Budget, limit: int, *, must_hold: bool) -> None:
    """Abort a CEL evaluation early if it cannot finish within ``limit``, of cost and uncharged work together.

    The check runs once, after the first ``SLICE`` cost units. ``foresee`` computes a lower bound on the cost for
    ``variables``. With ``must_hold``, the bound for a true result is used.
    """
    if limit - budget.left - budget.uncharged_left < SLICE:
        return
    budget.review = None
    least = foresee(variables)
    # What cannot be true at any cost is left to say so.
    if (least.if_true if must_hold and least.if_true < math.inf else least.cost) > limit:
        budget.spend(budget.left + 1)


def compile_expression(
    source: str,
    variables: Mapping[str, Type],
    functions: Mapping[str, Sequence[Overload]] = KUBERNETES,
    *,
    mixed_literals: bool = False,
) -> Program:
    """Parse, type-check and compile the CEL expression ``source``.

    ``variables`` maps the available variables to their types, and ``functions`` maps function names to their overloads.
    ``mixed_literals`` allows lists and maps such as ``[1, 'a']``, which CEL has and Kubernetes refuses.

    Raises:
        CompileError: it is invalid; the message shows every problem with its position.

    """
    tree = parse(source)
    checker = Checker(source, variables, functions, mixed_literals=mixed_literals)
    try:
        found = checker.check(tree)
        compiler = Compiler(checker.chosen, unescape)
        run, cost = compiler.make(tree), estimate(tree, variables.get("self")).cost
    except RecursionError:
        raise CompileError(source, [(0, "expression recursion limit exceeded")]) from None
    foresee = partial(least_cost, tree, compiler) if compiler.looping else None
    return Program(source, found, run, frozenset(checker.used & variables.keys()), cost, foresee)
