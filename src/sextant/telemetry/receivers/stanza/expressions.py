"""Expressions in the settings of operators: conditions, and values with ``EXPR(...)``."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from sextant.telemetry.expr.language import compile_condition, compile_expression
from sextant.telemetry.expr.tokens import ExprError
from sextant.telemetry.receivers.stanza.entry import NAMES, Entry, copy_of


def condition(text: str) -> Callable[[dict[str, Any]], bool]:
    """Compile an operator's boolean expression to a predicate on a log entry's variables, such as ``body``.

    Raises:
        ValueError: the expression is invalid.

    """
    try:
        return compile_condition(text, NAMES)
    except ExprError as error:
        raise ValueError(f"failed to compile expression '{text}': {error}") from error


def template(value: Any) -> Callable[[Entry], Any]:
    """Compile a configured value, evaluating any ``EXPR(...)`` in a string for each entry.

    Each result is a copy, which shares nothing with the entry or with other results.

    Raises:
        ValueError: an expression is invalid.

    """
    if not isinstance(value, str) or "EXPR(" not in value:
        return lambda _: copy_of(value)
    parts: list[Callable[[Entry], Any]] = []
    rest = value
    while rest:
        before, found, after = rest.partition("EXPR(")
        if before:
            parts.append(_constant(before))
        if not found:
            break
        end = _closing(after)
        parts.append(_computed(after[:end]))
        rest = after[end + 1 :]
    if len(parts) == 1:
        return parts[0]
    return lambda entry: "".join([str(part(entry)) for part in parts])


class Stamp:
    """Adds a receiver's configured ``attributes`` and ``resource`` to its entries."""

    def __init__(self, attributes: Mapping[str, Any], resource: Mapping[str, Any], logger: logging.Logger) -> None:
        self._attributes = [(key, template(value)) for key, value in attributes.items()]
        self._resource = [(key, template(value)) for key, value in resource.items()]
        self._logger = logger

    def apply(self, entries: list[Entry]) -> list[Entry]:
        """Change the entries and return them. As upstream, one for which an expression fails is logged and left out."""
        if not self._attributes and not self._resource:
            return entries
        stamped: list[Entry] = []
        for entry in entries:
            try:
                for key, value in self._attributes:
                    entry.attributes[key] = value(entry)
                for key, value in self._resource:
                    entry.resource[key] = value(entry)
            except Exception as error:  # noqa: BLE001 - whatever it is, the other entries go on
                self._logger.error("Failed to create entry: %s", error)  # noqa: TRY400 - it says what happened
            else:
                stamped.append(entry)
        return stamped


def _constant(text: str) -> Callable[[Entry], Any]:
    return lambda _: text


def _computed(text: str) -> Callable[[Entry], Any]:
    try:
        evaluate = compile_expression(text, NAMES)
    except ExprError as error:
        raise ValueError(f"failed to compile expression '{text}': {error}") from error
    return lambda entry: copy_of(evaluate(entry.environment()))


def _closing(text: str) -> int:
    depth, quote = 0, ""
    for index, char in enumerate(text):
        if quote:
            quote = "" if char == quote and text[index - 1] != "\\" else quote
        elif char in "'\"":
            quote = char
        elif char == ")" and not depth:
            return index
        else:
            depth += {"(": 1, ")": -1}.get(char, 0)
    raise ValueError(f"found unclosed expression in EXPR({text}")
