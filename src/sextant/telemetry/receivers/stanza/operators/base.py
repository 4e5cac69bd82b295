"""The base of stanza operators: the ``if`` condition, ``output`` and ``on_error``."""

import logging
from collections.abc import Callable, Mapping
from typing import Any, Literal

import msgspec

from sextant.telemetry.component import Config
from sextant.telemetry.expr.language import compile_condition, compile_expression
from sextant.telemetry.expr.tokens import ExprError
from sextant.telemetry.receivers.stanza.entry import NAMES, Entry


class OperatorError(Exception):
    """An operator cannot process an entry."""


class OperatorConfig(Config, frozen=True):
    """Settings common to all stanza operators.

    ``output`` names the downstream operators, and defaults to the next one in the list.
    """

    type: str = ""
    id: str = ""
    output: list[str] = msgspec.field(default_factory=list)
    on_error: Literal["send", "send_quiet", "drop", "drop_quiet"] = "send"
    if_: str = msgspec.field(default="", name="if")

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Accept a single ``output`` in place of a list."""
        output = raw.get("output")
        return {**raw, "output": [output]} if isinstance(output, str) else dict(raw)

    def __post_init__(self) -> None:
        if self.if_:
            condition(self.if_)

    @property
    def name(self) -> str:
        return self.id or self.type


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

    Raises:
        ValueError: an expression is invalid.

    """
    if not isinstance(value, str) or "EXPR(" not in value:
        return lambda _: value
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
    return lambda entry: "".join(str(part(entry)) for part in parts)


def _constant(text: str) -> Callable[[Entry], Any]:
    return lambda _: text


def _computed(text: str) -> Callable[[Entry], Any]:
    try:
        evaluate = compile_expression(text, NAMES)
    except ExprError as error:
        raise ValueError(f"failed to compile expression '{text}': {error}") from error
    return lambda entry: evaluate(entry.environment())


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


class Operator:
    """Base class of stanza operators, which transform log entries and send them to ``outputs``."""

    def __init__(self, config: OperatorConfig, logger: logging.Logger) -> None:
        self.name = config.name
        self.output_names = config.output
        self.outputs: list[Operator] = []
        self.logger = logger
        self._on_error = config.on_error
        self._condition = condition(config.if_) if config.if_ else None

    def process(self, entry: Entry, now: int) -> None:
        """Transform an entry if the ``if`` condition holds, and send it on. Errors are handled by ``on_error``."""
        try:
            if self._condition is None or self._condition(entry.environment()):
                entry = self.change(entry, now)
        except (OperatorError, ValueError, ArithmeticError, RecursionError) as error:
            self.fail(entry, now, error)
        else:
            self.send(entry, now)

    def change(self, entry: Entry, now: int) -> Entry:
        """Return the transformed entry. ``now`` is in nanoseconds.

        Raises:
            OperatorError: the entry cannot be processed.

        """
        del now
        return entry

    def send(self, entry: Entry, now: int) -> None:
        for output in self.outputs[1:]:
            output.process(entry.copied(), now)
        if self.outputs:
            self.outputs[0].process(entry, now)

    def fail(self, entry: Entry, now: int, error: Exception) -> None:
        """Handle a failed entry according to ``on_error``."""
        level = logging.DEBUG if self._on_error.endswith("quiet") else logging.ERROR
        self.logger.log(level, "Failed to process entry: operator %s: %s", self.name, error)
        if self._on_error.startswith("send"):
            self.send(entry, now)

    def flush(self, now: int, *, is_end: bool = False) -> None:
        """Emit the buffered entries that have timed out, or all of them if ``is_end`` (at shutdown)."""
