"""Figures and tables, as the manual writes them."""

from collections.abc import Sequence


def figure(value: float | None, unit: str, digits: int = 3) -> str:
    """Round a measured value to significant digits, without an exponent. A count, which is an ``int``, stays exact."""
    if value is None:
        return ""
    if isinstance(value, int) or value == 0:
        return f"{value:,.0f} {unit}".strip()
    places = digits - 1 - int(f"{value:.{digits - 1}e}".partition("e")[2])
    return f"{round(value, places):,.{max(places, 0)}f} {unit}".strip()


def table(rows: Sequence[Sequence[str]]) -> str:
    lines = [rows[0], ["---"] * len(rows[0]), *rows[1:]]
    return "\n".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines)
