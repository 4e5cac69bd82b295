"""Rewriting of PromQL syntax trees, such as replacing their selectors."""

from collections.abc import Callable
from dataclasses import replace

from sextant._systems.prometheus.promql.syntax.ast import (
    Aggregation,
    Binary,
    Call,
    Expr,
    MatrixSelector,
    Paren,
    Subquery,
    TimeShift,
    Unary,
    VectorSelector,
    left_chain,
)


def each_selector(expr: Expr, change: Callable[[VectorSelector], VectorSelector]) -> Expr:
    """Return a copy of the expression with ``change`` applied to every vector selector."""

    def selector(node: Expr) -> Expr | None:
        if isinstance(node, VectorSelector):
            return change(node)
        if isinstance(node, MatrixSelector):
            return replace(node, selector=change(node.selector))
        return None

    return rewritten(expr, selector)


def with_selectors(expr: Expr, change: Callable[[TimeShift], TimeShift]) -> Expr:
    """Apply ``change`` to the ``@`` and ``offset`` modifiers of the outermost selectors and subqueries."""

    def shifted(node: Expr) -> Expr | None:
        if isinstance(node, VectorSelector | Subquery):
            return replace(node, shift=change(node.shift))
        if isinstance(node, MatrixSelector):
            return replace(node, selector=replace(node.selector, shift=change(node.selector.shift)))
        return None

    return rewritten(expr, shifted)


def rewritten(expr: Expr, change: Callable[[Expr], Expr | None]) -> Expr:
    """Rewrite a tree, replacing each node for which ``change`` returns one. Replaced nodes are not descended into."""
    changed = change(expr)
    if changed is not None:
        return changed
    match expr:
        case Paren(expr=inner) | Unary(expr=inner) | Subquery(expr=inner):
            return replace(expr, expr=rewritten(inner, change))
        case Call(arguments=arguments):
            return replace(expr, arguments=tuple(rewritten(argument, change) for argument in arguments))
        case Aggregation(expr=inner, parameter=parameter):
            new_parameter = None if parameter is None else rewritten(parameter, change)
            return replace(expr, expr=rewritten(inner, change), parameter=new_parameter)
        case Binary():
            first, operations = left_chain(expr)
            result = rewritten(first, change)
            for operation in operations:
                result = replace(operation, left=result, right=rewritten(operation.right, change))
            return result
    return expr
