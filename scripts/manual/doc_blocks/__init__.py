"""Generated blocks inside the manual's pages.

A page names a function of a module of this package, and `make docs` puts its Markdown between the marks:

    <!-- generated: MODULE.FUNCTION -->
    <!-- end generated -->
"""

import re
from collections.abc import Iterable, Sequence
from importlib import import_module

START = re.compile(r"^<!-- generated:", re.MULTILINE)
BLOCK = re.compile(r"^(<!-- generated: (\w+)\.(\w+) -->)\n.*?^(<!-- end generated -->)", re.MULTILINE | re.DOTALL)


def filled(page: str) -> str:
    """Return the page's text with each block regenerated."""
    text, blocks = BLOCK.subn(_block, page)
    if blocks != len(START.findall(page)):
        raise ValueError("a generated block has a malformed name or no end mark")
    return text


def _block(match: re.Match[str]) -> str:
    start, module, function, end = match.groups()
    generate = getattr(import_module(f"{__name__}.{module}"), function)
    return f"{start}\n\n{generate().strip()}\n\n{end}"


def table(headings: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    return "\n".join(map(_row, [headings, ["---"] * len(headings), *rows]))


def _row(cells: Sequence[object]) -> str:
    texts = (" ".join(str(cell).split()).replace("|", "\\|") for cell in cells)
    return f"| {' | '.join(texts)} |"


def names(values: Iterable[object]) -> str:
    """Return the values as code, with commas between them."""
    return ", ".join(f"`{value}`" for value in values)
