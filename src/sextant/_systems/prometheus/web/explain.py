"""``explain_query``, a Sextant extension: a query's syntax tree with the result statistics of each node."""

from collections import Counter
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.prometheus.promql import (
    Expr,
    QueryCanceledError,
    QueryError,
    QueryTimeoutError,
    Result,
    value_type,
)
from sextant._systems.prometheus.promql.syntax.ast import MatrixSelector, children, unwrap

MAX_NODES: Final = 100
"""Maximum number of nodes explained, as each is evaluated as its own query."""


def explain(expr: Expr, evaluate: Callable[[Expr], Result], clock: Clock) -> JSONObject:
    """Return the ``explain_query`` tree of an expression: each node with the statistics of its result.

    ``evaluate`` runs a node as its own query, and ``clock`` times it. A node that fails has an error instead of
    statistics.
    """
    expr, began = unwrap(expr), clock.monotonic()
    node: JSONObject = {"expr": str(expr), "type": value_type(expr).documented}
    try:
        result = evaluate(expr)
    except QueryTimeoutError, QueryCanceledError:
        raise
    except QueryError as error:
        node["error"] = str(error)
    else:
        node |= {"series": len(result.labels), "samples": result.samples, "seconds": clock.monotonic() - began}
        pairs = {pair for labels in result.labels for pair in labels}
        node["labels"] = dict(Counter(sorted(name for name, _ in pairs)))
    below = () if isinstance(expr, MatrixSelector) else children(expr)
    return node | {"children": [explain(child, evaluate, clock) for child in below]}
