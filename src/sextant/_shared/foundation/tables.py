"""Aligned columns of text, as Go's ``text/tabwriter`` lays them out."""

from collections.abc import Sequence
from itertools import zip_longest


def column_widths(rows: Sequence[Sequence[str]], min_width: int, padding: int) -> list[int]:
    """Return the width of each column, including the ``padding`` after its longest cell."""
    return [max(min_width, max(map(len, column)) + padding) for column in zip_longest(*rows, fillvalue="")]


def aligned_line(row: Sequence[str], widths: Sequence[int]) -> str:
    """Pad each cell to its column's width. The line has no trailing spaces."""
    return "".join(map(str.ljust, row, widths, strict=False)).rstrip()


def aligned_lines(rows: Sequence[Sequence[str]], *, min_width: int, padding: int) -> list[str]:
    """Return a table's lines. Rows may differ in length."""
    widths = column_widths(rows, min_width, padding)
    return [aligned_line(row, widths) for row in rows]
