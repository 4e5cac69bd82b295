"""Converts the PromQL syntax tree to the JSON returned by ``/api/v1/parse_query``."""

from typing import Any

from sextant._shared.foundation.formats.go.floats import format_float
from sextant._systems.prometheus.promql.syntax.ast import (
    Aggregation,
    Binary,
    Call,
    Duration,
    DurationExpr,
    DurationOperand,
    Expr,
    MatrixSelector,
    NumberLiteral,
    Paren,
    StringLiteral,
    Subquery,
    TimeShift,
    Unary,
    VectorMatching,
    VectorSelector,
    left_chain,
)


def parse_tree(expr: Expr) -> dict[str, Any]:
    match expr:
        case Aggregation():
            return {
                "type": "aggregation",
                "op": expr.op,
                "expr": parse_tree(expr.expr),
                "param": None if expr.parameter is None else parse_tree(expr.parameter),
                "grouping": list(expr.grouping),
                "without": expr.is_without,
            }
        case Binary():
            return _binary(expr)
        case Call():
            return {"type": "call", "func": _function(expr), "args": list(map(parse_tree, expr.arguments))}
        case MatrixSelector():
            return {"type": "matrixSelector", **_duration("range", expr.range), **_selector(expr.selector)}
        case VectorSelector():
            return {"type": "vectorSelector", **_selector(expr)}
        case Subquery():
            times = _duration("range", expr.range) | _duration("step", expr.step or 0) | _shift(expr.shift)
            return {"type": "subquery", "expr": parse_tree(expr.expr), **times}
        case NumberLiteral():
            return {"type": "numberLiteral", "val": format_float(expr.value)}
        case StringLiteral():
            return {"type": "stringLiteral", "val": expr.value}
        case Paren():
            return {"type": "parenExpr", "expr": parse_tree(expr.expr)}
        case Unary():
            return {"type": "unaryExpr", "op": expr.op, "expr": parse_tree(expr.expr)}


def _binary(expr: Binary) -> dict[str, Any]:
    first, operations = left_chain(expr)
    tree = parse_tree(first)
    for operation in operations:
        tree = {
            "type": "binaryExpr",
            "op": operation.op,
            "lhs": tree,
            "rhs": parse_tree(operation.right),
            "matching": None if operation.matching is None else _matching(operation.matching),
            "bool": operation.is_bool,
        }
    return tree


def _matching(matching: VectorMatching) -> dict[str, Any]:
    return {
        "card": str(matching.card),
        "labels": list(matching.labels),
        "on": matching.is_on,
        "include": list(matching.include),
        "fillValues": {"lhs": matching.fill_left, "rhs": matching.fill_right},
    }


def _function(expr: Call) -> dict[str, Any]:
    function = expr.function
    return {
        "name": function.name,
        "argTypes": list(map(str, function.arguments)),
        "variadic": function.variadic,
        "returnType": str(function.returns),
    }


def _selector(expr: VectorSelector) -> dict[str, Any]:
    return {
        "name": expr.name,
        "matchers": [{"name": m.name, "value": m.value, "type": str(m.op)} for m in expr.matchers],
        **_shift(expr.shift),
        "anchored": expr.extension == "anchored",
        "smoothed": expr.extension == "smoothed",
    }


def _shift(shift: TimeShift) -> dict[str, Any]:
    return {
        **_duration("offset", shift.offset),
        "timestamp": shift.at if isinstance(shift.at, int) else None,
        "startOrEnd": shift.at if isinstance(shift.at, str) else None,
    }


def _duration(name: str, duration: Duration) -> dict[str, Any]:
    if isinstance(duration, int):
        return {name: duration, f"{name}Expr": None}
    return {name: 0, f"{name}Expr": _duration_tree(duration)}


def _duration_tree(operand: DurationOperand | None) -> dict[str, Any] | None:
    match operand:
        case NumberLiteral():
            return {"type": "numberLiteral", "val": format_float(operand.value), "duration": operand.is_duration}
        case DurationExpr():
            return {
                "type": "durationExpr",
                "op": operand.op,
                "lhs": _duration_tree(operand.left),
                "rhs": _duration_tree(operand.right),
                "wrapped": operand.is_wrapped,
            }
    return None
