"""A row for each of the parser's functions, aggregations and operators, on floats, native histograms and both.

In an expression, ``$`` stands for the metric. The timed query sums the expression into three series, so that encoding
the reply does not hide the evaluation. Its last reply is compared, and so is the bare expression at one instant.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from bench.matrix._outputs import difference, of_query
from bench.matrix._runner import Group, Outcome, timed
from bench.matrix._servers import Pair, api, ask
from bench.matrix._stored import group_of, window
from sextant._systems.prometheus.promql.syntax.functions import AGGREGATORS, FUNCTIONS, Function, ValueType

METRICS = ("floats", "histograms", "both")
OPERATORS = {
    "+": "add",
    "-": "subtract",
    "*": "multiply",
    "/": "divide",
    "%": "modulo",
    "^": "power",
    "atan2": "atan2",
    "bitand": "bitand",
    "bitor": "bitor",
    "bitxor": "bitxor",
    "==": "equal",
    "!=": "unequal",
    "<": "less",
    "<=": "at-most",
    ">": "greater",
    ">=": "at-least",
    "</": "trim-upper",
    ">/": "trim-lower",
    "and": "and",
    "or": "or",
    "unless": "unless",
}
_USUAL_ARGUMENTS = {
    ValueType.VECTOR: "$",
    ValueType.MATRIX: "$[5m]",
    ValueType.SCALAR: "0.9",
    ValueType.STRING: '"pod"',
}
_ARGUMENTS = {
    **dict.fromkeys(("acos", "asin", "atanh", "cosh", "exp", "sinh", "tanh"), "$ / 1e7"),
    "clamp": "$, 5000, 20000",
    "clamp_max": "$, 10000",
    "clamp_min": "$, 10000",
    "histogram_fraction": "0.1, 1, $",
    "histogram_quantiles": '$, "quantile", 0.5, 0.9',
    "info": "$",
    "integral": "$[5m]",
    "label_join": '$, "place", "-", "pod", "instance"',
    "label_replace": '$, "number", "$1", "pod", "shop-(.*)"',
    "predict_linear": "$[5m], 3600",
    "scalar": 'sum(${code="500"})',
    "sort_by_label": '$, "pod", "http_route"',
    "sort_by_label_desc": '$, "pod", "http_route"',
}
"""Where the usual arguments of a function's signature would be invalid, or its result trivial."""
_PARAMETERS = {"topk": "5, ", "bottomk": "5, ", "quantile": "0.9, ", "limit_ratio": "0.3, "}
_OF_BUCKETS = ("histogram_quantile", "histogram_quantiles", "histogram_fraction")
_OTHERS = {
    "limitk": "count by (code) (limitk by (code) (5, $))",  # which five is not specified
    "count_values": 'count_values by (code) ("value", $ * 0)',
    "power": "$ ^ ($ / 1e7)",
    "equal": "$ == $",
    "negate": "-$",
    "multiply-scalar": "$ * 8",
    "divide-scalar": "$ / 8",
    "greater-scalar": "$ > 10000",
    "unequal-bool": "$ != bool $ offset 1m",
    "group_left": "$ * on (instance) group_left (zone) target_info",
    "group_right": "target_info * on (instance) group_right (zone) $",
    "ignoring": "$ + ignoring (job) $ offset 1m",
    "fill": '$ + fill (0) ${instance!="host-1"}',
    "without": "sum without (pod, instance) ($)",
    "at": "$ @ end()",
    "subquery": "avg_over_time(rate($[1m])[5m:15s])",
    "anchored": "increase($[5m] anchored)",
    "smoothed": "rate($[5m] smoothed)",
}
"""Modifiers, and expressions that replace the generated ones."""


@dataclass(frozen=True, slots=True)
class Query:
    """Many functions skip one type of sample, so only a query of both types must find something."""

    expression: str
    is_scalar: bool
    must_find: bool

    @property
    def is_sorted(self) -> bool:
        return self.expression.startswith("sort")


def _call(function: Function) -> str:
    usual = ", ".join(_USUAL_ARGUMENTS[type_] for type_ in function.arguments)
    return f"{function.name}({_ARGUMENTS.get(function.name, usual)})"


def _operation(operator: str) -> str:
    if operator in {"</", ">/"}:
        return f"$ {operator} 1.1"
    if operator in {"and", "or", "unless"}:
        return f'${{instance!="host-1"}} {operator} ${{instance=~"host-[1-5]"}}'
    return f"$ offset 1m {operator} $" if operator.startswith("<") else f"$ {operator} $ offset 1m"


def groups() -> Iterator[Group]:
    expressions = {name: _call(function) for name, function in FUNCTIONS.items()}
    expressions |= {name: f"{name} by (code) ({_PARAMETERS.get(name, '')}$)" for name in AGGREGATORS}
    expressions |= {name: _operation(operator) for operator, name in OPERATORS.items()}
    rows = {}
    for name, template in sorted((expressions | _OTHERS).items()):
        is_scalar = name in FUNCTIONS and FUNCTIONS[name].returns is ValueType.SCALAR
        if "$" not in template:
            rows[f"{name}/scalars"] = Query(template, is_scalar, must_find=True)
            continue
        for metric in METRICS:
            selector = "classic_bucket" if metric == "floats" and name in _OF_BUCKETS else metric
            must_find = metric == "both" and not name.startswith(("absent", "start_timestamp"))
            rows[f"{name}/{metric}"] = Query(re.sub(r"\$(?!\d)", selector, template), is_scalar, must_find)
    yield group_of(rows, _measure)


async def _measure(servers: Pair, row: Query) -> Outcome:
    summed = row.expression if row.is_scalar else f"sum by (code) ({row.expression})"
    replies: list[bytes] = []

    def at_instant(number: int) -> str:
        return api("query", query=row.expression, time=window(number)["end"])

    async def step(number: int) -> None:
        # a range query ignores sorting
        target = at_instant(number) if row.is_sorted else api("query_range", query=summed, **window(number))
        replies[:] = [await ask(server.client, target) for server in servers]

    cost = await timed(servers, step, warm_up=1)
    ours, theirs = map(of_query, replies)
    if row.must_find and not theirs:
        return cost, "the original's output is empty"
    if row.is_sorted:
        return cost, difference(ours, theirs) or difference(list(ours), list(theirs))
    bare = [of_query(await ask(server.client, at_instant(0))) for server in servers]
    return cost, difference(ours, theirs) or difference(*bare)
