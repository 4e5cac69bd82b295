"""Text tables in kubectl's style: three spaces between columns, minimum width six, no trailing padding."""

from collections.abc import Sequence

from sextant.foundation.terminal import escape_terminal

PADDING = 3
MIN_WIDTH = 6


class Columns:
    """A streaming table formatter. Columns never shrink, so the output of a watch stays aligned."""

    def __init__(self) -> None:
        self._widths: list[int] = []

    def format(self, rows: Sequence[Sequence[str]]) -> str:
        """Format rows as aligned lines, with control characters escaped. The last cell of a row is not padded."""
        rows = [[escape_terminal(cell) for cell in row] for row in rows]
        for row in rows:
            self._widths += [0] * (len(row) - len(self._widths))
            for index, cell in enumerate(row):
                self._widths[index] = max(self._widths[index], len(cell) + PADDING, MIN_WIDTH)
        return "\n".join(self._line(row) for row in rows)

    def _line(self, row: Sequence[str]) -> str:
        return "".join(cell.ljust(width) for cell, width in zip(row, self._widths, strict=False)).rstrip()


def format_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Format a table as aligned text. An empty ``header`` omits the header line."""
    return Columns().format([header, *rows] if header else rows)
