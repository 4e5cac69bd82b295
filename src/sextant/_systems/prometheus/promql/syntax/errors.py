"""PromQL errors. The messages are Prometheus'."""

from sextant._shared.foundation.errors import SextantError
from sextant._systems.prometheus.promql.syntax.ast import Span


class ParseError(SextantError, ValueError):
    """The query cannot be parsed. The message begins with the position, as ``line:column``."""

    def __init__(self, query: str, span: Span, reason: str) -> None:
        self.query = query
        self.span = span
        self.reason = reason
        super().__init__(f"{place(query, span[0])}: parse error: {reason}")


class QueryError(SextantError):
    """The evaluation of a query failed."""


class TooManySamplesError(QueryError):
    """The query would load more samples into memory than allowed."""


class CostLimitError(QueryError):
    """The query exceeded its limit on the series or samples read from the storage."""


class QueryTimeoutError(QueryError):
    """The query exceeded its timeout."""


class QueryCanceledError(QueryError):
    """The query was cancelled by its caller."""


def place(query: str, index: int) -> str:
    """Format an index into the query as ``line:column``. Columns count UTF-8 bytes, as in Prometheus."""
    if not query:
        return "unknown position"
    if not 0 <= index <= len(query):
        return "invalid position"
    before = query[:index]
    line_start = before.rfind("\n") + 1
    return f"{before.count(chr(10)) + 1}:{len(before[line_start:].encode('utf-8', 'replace')) + 1}"
