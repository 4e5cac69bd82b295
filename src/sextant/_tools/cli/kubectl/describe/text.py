"""Aligning tab-separated cells in columns, like Go's ``tabwriter``."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from sextant._shared.foundation.terminal import escape_terminal
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.table import human_duration

PADDING = 2


class Lines:
    """A builder for ``describe`` output: indented lines whose tab-separated cells are later aligned in columns."""

    def __init__(self, now: float) -> None:
        self.now = now
        self._lines: list[str] = []

    def put(self, text: str, level: int = 0) -> None:
        self._lines.append("  " * level + escape_terminal(text))

    def field(self, name: str, value: object, level: int = 0) -> None:
        """Write ``Name: value``, with ``<none>`` for an empty value. The lines of a multi-line value are aligned."""
        first, *rest = str(value if value not in (None, "", [], {}) else "<none>").split("\n")
        self.put(f"{name}:\t{first}", level)
        for line in rest:
            self.put(f"\t{line}", level)

    def pairs(self, name: str, values: Mapping[str, Any] | None, separator: str = "=", level: int = 0) -> None:
        """Write a mapping, such as labels, as a field with one sorted entry per line."""
        texts = [f"{key}{separator}{value}" for key, value in sorted((values or {}).items())]
        self.field(name, "\n".join(texts), level)

    def table(self, header: Sequence[str], rows: Iterable[Sequence[object]], level: int = 1) -> None:
        """Write a table with an underlined header, like kubectl's tables of conditions and events."""
        self.put("\t".join(header), level)
        self.put("\t".join("-" * len(title) for title in header), level)
        for row in rows:
            self.put("\t".join(str(cell) for cell in row), level)

    def age(self, timestamp: str | None) -> str:
        return human_duration(self.now - parse_rfc3339(timestamp)) if timestamp else "<unknown>"

    def text(self) -> str:
        return align(self._lines)


def align(lines: Sequence[str]) -> str:
    """Pad tab-separated cells into aligned columns, like Go's ``tabwriter``.

    A line without a given column ends that column's block.
    """
    rows = [line.split("\t") for line in lines]
    widths = [[0] * (len(row) - 1) for row in rows]
    for column in range(max((len(row) for row in rows), default=0)):
        block: list[int] = []
        for index in range(len(rows) + 1):
            if index < len(rows) and column < len(rows[index]) - 1:
                block.append(index)
                continue
            width = max((len(rows[line_index][column]) for line_index in block), default=0) + PADDING
            for line_index in block:
                widths[line_index][column] = width
            block = []
    drawn = [
        "".join(cell.ljust(width) for cell, width in zip(row, [*width_row, 0], strict=True)).rstrip()
        for row, width_row in zip(rows, widths, strict=True)
    ]
    return "\n".join(drawn) + "\n"
