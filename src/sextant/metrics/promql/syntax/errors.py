"""What can go wrong with a query. The texts are Prometheus'."""

from sextant.foundation.errors import SextantError
from sextant.metrics.promql.syntax.ast import Span


class ParseError(SextantError, ValueError):
    """The text is no expression; ``str()`` begins with the place as ``line:column``."""

    def __init__(self, query: str, span: Span, reason: str) -> None:
        self.query = query
        self.span = span
        self.reason = reason
        super().__init__(f"{place(query, span[0])}: parse error: {reason}")


class QueryError(SextantError):
    """The expression cannot be evaluated on these samples."""


class TooManySamplesError(QueryError):
    """The query needs more samples at once than it may."""


class CostLimitError(QueryError):
    """The query reads more series or samples than it may."""


class QueryTimeoutError(QueryError):
    """The query took longer than it may."""


class QueryCanceledError(QueryError):
    """Whoever asked no longer wants the answer."""


def place(query: str, index: int) -> str:
    """Return a position as ``line:column``; columns count the bytes of UTF-8, as the original does."""
    if not query:
        return "unknown position"
    if not 0 <= index <= len(query):
        return "invalid position"
    before = query[:index]
    line_start = before.rfind("\n") + 1
    return f"{before.count(chr(10)) + 1}:{len(before[line_start:].encode('utf-8', 'replace')) + 1}"
