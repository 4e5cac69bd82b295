"""Text tables in kubectl's style: three spaces between columns, minimum width six, no trailing padding."""

from collections.abc import Sequence
from itertools import zip_longest

from sextant._shared.foundation.tables import aligned_line, column_widths
from sextant._shared.foundation.terminal import escape_terminal

PADDING = 3
MIN_WIDTH = 6


class Columns:
    """A streaming table formatter. Columns never shrink, so the output of a watch stays aligned."""

    def __init__(self) -> None:
        self._widths: list[int] = []

    def format(self, rows: Sequence[Sequence[str]]) -> str:
        """Format rows as aligned lines, with control characters escaped. The last cell of a row is not padded."""
        rows = [[escape_terminal(cell) for cell in row] for row in rows]
        needed = column_widths(rows, MIN_WIDTH, PADDING)
        self._widths = [max(pair) for pair in zip_longest(self._widths, needed, fillvalue=0)]
        return "\n".join(aligned_line(row, self._widths) for row in rows)


def format_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Format a table as aligned text. An empty ``header`` omits the header line."""
    return Columns().format([header, *rows] if header else rows)
