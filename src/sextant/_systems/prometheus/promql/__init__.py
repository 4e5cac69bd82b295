"""PromQL: parser and query engine, independent of the storage. No I/O and no clock.

``parse`` returns the syntax tree, ``Engine`` evaluates it on a ``Queryable``, and ``format_query`` and ``parse_tree``
render it.
"""

from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import deferred_exports
from sextant._systems.prometheus.promql.syntax.ast import Expr, value_type
from sextant._systems.prometheus.promql.syntax.ast_json import parse_tree
from sextant._systems.prometheus.promql.syntax.errors import (
    ParseError,
    QueryCanceledError,
    QueryError,
    QueryTimeoutError,
    TooManySamplesError,
)
from sextant._systems.prometheus.promql.syntax.functions import ValueType
from sextant._systems.prometheus.promql.syntax.parser import EVERYTHING, ParserOptions, parse, parse_selector
from sextant._systems.prometheus.promql.syntax.prettier import format_query

if TYPE_CHECKING:
    from sextant._systems.prometheus.promql.engine import Engine
    from sextant._systems.prometheus.promql.values.result import Result
    from sextant._systems.prometheus.promql.values.source import Limits, Options
else:  # the parser needs neither the engine nor numpy
    __getattr__ = deferred_exports(
        __name__,
        {"Engine": ".engine", "Result": ".values.result", "Limits": ".values.source", "Options": ".values.source"},
    )


__all__ = [
    "EVERYTHING",
    "Engine",
    "Expr",
    "Limits",
    "Options",
    "ParseError",
    "ParserOptions",
    "QueryCanceledError",
    "QueryError",
    "QueryTimeoutError",
    "Result",
    "TooManySamplesError",
    "ValueType",
    "format_query",
    "parse",
    "parse_selector",
    "parse_tree",
    "value_type",
]
