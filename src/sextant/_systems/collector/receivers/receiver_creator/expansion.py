"""Expands backtick expressions in receiver templates."""

import re
from typing import Any, Final

from sextant._systems.collector.expr.language import compile_expression
from sextant._systems.collector.interfaces import Endpoint
from sextant._systems.collector.ottl.values import to_text

_BACKTICK: Final = re.compile(r"(?<!\\)`")


def expanded(value: Any, endpoint: Endpoint) -> Any:
    """Recursively expand backtick expressions with an endpoint's variables.

    An expression that is a whole string keeps its result's type.

    Raises:
        ValueError: an expression is invalid or unterminated.

    """
    if isinstance(value, dict):
        return {key: expanded(inner, endpoint) for key, inner in value.items()}
    if isinstance(value, list):
        return [expanded(inner, endpoint) for inner in value]
    if not isinstance(value, str):
        return value
    parts: list[Any] = [part.replace("\\`", "`") for part in _BACKTICK.split(value)]
    if not len(parts) % 2:
        raise ValueError(f"expression was unbalanced in {value!r}")
    parts[1::2] = [compile_expression(text)(endpoint) for text in parts[1::2]]
    if parts[::2] == ["", ""]:
        return parts[1]
    return "".join(to_text(part) for part in parts if part is not None)
