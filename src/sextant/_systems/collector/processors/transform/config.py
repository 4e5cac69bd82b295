"""Configuration of the ``transform`` processor."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from sextant._systems.collector.component import Config, Signal
from sextant._systems.collector.ottl.errors import ParseError
from sextant._systems.collector.ottl.inference import infer
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.statements import Condition, ErrorMode, Parser, Statement
from sextant._systems.collector.ottl.walk import CONTEXTS_OF
from sextant._systems.collector.processors.ottl_environment import TIMELESS
from sextant._systems.collector.processors.transform.functions import functions_for

_LISTS: Final = ("trace_statements", "metric_statements", "log_statements")


class Group(Config, frozen=True):
    """A group of OTTL statements. It runs on an item if any of its conditions holds, or if it has none."""

    context: str = ""
    conditions: list[str] = msgspec.field(default_factory=list)
    statements: list[str] = msgspec.field(default_factory=list)
    error_mode: ErrorMode | None = None
    shared_cache: bool = False

    def read(self, signal: Signal, environment: Environment) -> tuple[str, list[Statement], list[Condition]]:
        """Return the context and the compiled statements and conditions.

        Raises:
            ParseError: one is invalid, or no context supports them all.

        """
        candidates = CONTEXTS_OF[signal]
        context = self.context.lower()
        if context and context not in candidates:
            raise ParseError(f"unknown context {context} (valid values: {', '.join(candidates)})")
        if not context:
            context = infer(candidates, functions_for, self.statements, self.conditions)
        parser = Parser(context, functions_for(context), environment, needs_context_names=not self.context)
        return context, parser.statements(self.statements), parser.conditions(self.conditions)


class TransformConfig(Config, frozen=True):
    """Configuration of the ``transform`` processor: OTTL statements by signal.

    They are listed plainly, or in groups with their own settings. Statements on profiles are accepted but have no
    effect.
    """

    error_mode: ErrorMode = ErrorMode.IGNORE
    trace_statements: list[Group] = msgspec.field(default_factory=list)
    metric_statements: list[Group] = msgspec.field(default_factory=list)
    log_statements: list[Group] = msgspec.field(default_factory=list)
    profile_statements: list[Any] = msgspec.field(default_factory=list)

    @staticmethod
    def prepared(raw: Mapping[str, Any]) -> dict[str, Any]:
        """Rewrite the raw configuration before decoding, so that a list of plain statements becomes a single group."""
        return {key: _groups(key, value) if key in _LISTS else value for key, value in raw.items()}

    def __post_init__(self) -> None:
        problems: list[str] = []
        for signal in Signal:
            for group in self.groups(signal):
                try:
                    group.read(signal, TIMELESS)
                except ParseError as error:
                    problems.append(str(error))
        if problems:
            raise ValueError("; ".join(problems))

    def groups(self, signal: Signal) -> Sequence[Group]:
        by_signal = {
            Signal.TRACES: self.trace_statements,
            Signal.METRICS: self.metric_statements,
            Signal.LOGS: self.log_statements,
        }
        return by_signal[signal]


def _groups(key: str, values: Any) -> Any:
    if not isinstance(values, list):
        return values
    if None in values:
        raise ValueError(f"invalid {key} item: empty statement list items are not supported")
    plain = [value for value in values if not isinstance(value, Mapping)]
    if plain and len(plain) < len(values):
        raise ValueError(
            "configuring multiple configuration styles is not supported, please use only Basic configuration or only"
            " Advanced configuration"
        )
    return [{"statements": plain}] if plain else values
