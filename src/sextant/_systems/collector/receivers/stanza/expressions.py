"""Expressions in the settings of operators: conditions, and values with ``EXPR(...)``."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from sextant._systems.collector.expr.language import compile_condition, compile_expression
from sextant._systems.collector.expr.runtime import to_string
from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.receivers.stanza.entry import NAMES, Entry, copy_of
from sextant._systems.collector.receivers.stanza.tolerance import tolerate, tolerated


def condition(text: str) -> Callable[[dict[str, Any]], bool]:
    """Compile an operator's boolean expression to a predicate on a log entry's variables, such as ``body``.

    Raises:
        ValueError: the expression is invalid.

    """
    try:
        return compile_condition(text, NAMES, tolerate)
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
        if end < 0:
            tolerate(f"an unclosed expression is taken as text: {found}{after}")
            parts.append(_constant(found + after))
            break
        parts.append(_computed(after[:end]))
        rest = after[end + 1 :]
    if len(parts) == 1:
        return parts[0]
    return lambda entry: "".join([to_string(part(entry)) for part in parts])


class Stamp:
    """Adds a receiver's configured ``attributes`` and ``resource`` to its entries."""

    def __init__(self, attributes: Mapping[str, Any], resource: Mapping[str, Any], logger: logging.Logger) -> None:
        with tolerated() as mistakes:
            self._attributes = [(key, template(value)) for key, value in attributes.items()]
            self._resource = [(key, template(value)) for key, value in resource.items()]
        for mistake in mistakes:
            logger.warning("%s", mistake)
        self._logger = logger

    def apply(self, entries: list[Entry]) -> list[Entry]:
        """Change the entries and return them all. An attribute whose expression fails is logged and left out."""
        if self._attributes or self._resource:
            for entry in entries:
                self._set(entry.attributes, self._attributes, entry)
                self._set(entry.resource, self._resource, entry)
        return entries

    def _set(self, target: dict[str, Any], values: list[tuple[str, Callable[[Entry], Any]]], entry: Entry) -> None:
        for key, value in values:
            try:
                target[key] = value(entry)
            except ExprError as error:
                self._logger.error("Failed to set attribute %s: %s", key, error)  # noqa: TRY400 - it says what happened


def _constant(text: str) -> Callable[[Entry], Any]:
    return lambda _: text


def _computed(text: str) -> Callable[[Entry], Any]:
    try:
        evaluate = compile_expression(text, NAMES, tolerate)
    except ExprError as error:
        raise ValueError(f"failed to compile expression '{text}': {error}") from error
    return lambda entry: copy_of(evaluate(entry.environment()))


def _closing(text: str) -> int:
    """Return the index of the first unmatched ``)`` outside string literals, or -1."""
    depth, quote, is_escaped = 0, "", False
    for index, char in enumerate(text):
        if quote:
            quote = "" if char == quote and not is_escaped else quote
            is_escaped = char == "\\" and quote != "`" and not is_escaped
        elif char in "'\"`":
            quote = char
        elif char == ")" and not depth:
            return index
        else:
            depth += {"(": 1, ")": -1}.get(char, 0)
    return -1
