"""The stanza pipeline: a chain or graph of operators."""

import logging
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final

from sextant.telemetry.confmap.decoding import DecodingError, InvalidError, decode
from sextant.telemetry.receivers.stanza.entry import Entry
from sextant.telemetry.receivers.stanza.operators.base import Operator, OperatorConfig
from sextant.telemetry.receivers.stanza.operators.config import SelfLogConfig
from sextant.telemetry.receivers.stanza.operators.container import Container
from sextant.telemetry.receivers.stanza.operators.field_parsers import (
    ScopeNameParser,
    SeverityParser,
    TimeParser,
    TraceParser,
)
from sextant.telemetry.receivers.stanza.operators.parser_config import (
    ContainerConfig,
    ScopeNameParserConfig,
    SeverityParserConfig,
    SyslogParserConfig,
    TimeParserConfig,
    TraceParserConfig,
)
from sextant.telemetry.receivers.stanza.operators.routing import ROUTING, Router
from sextant.telemetry.receivers.stanza.operators.self_log import SelfLog
from sextant.telemetry.receivers.stanza.operators.standard import PARSERS
from sextant.telemetry.receivers.stanza.operators.syslog_parser import SyslogParser
from sextant.telemetry.receivers.stanza.operators.transformers import CHANGES

_TYPES: Final[dict[str, tuple[Any, Any]]] = {
    **PARSERS,
    **CHANGES,
    **ROUTING,
    "time_parser": (TimeParserConfig, TimeParser),
    "severity_parser": (SeverityParserConfig, SeverityParser),
    "trace_parser": (TraceParserConfig, TraceParser),
    "scope_name_parser": (ScopeNameParserConfig, ScopeNameParser),
    "container": (ContainerConfig, Container),
    "otelcol": (SelfLogConfig, SelfLog),
    "syslog_parser": (SyslogParserConfig, SyslogParser),
}


class _Collector(Operator):
    """The pipeline's final stage, which collects the output."""

    def __init__(self, logger: logging.Logger) -> None:
        super().__init__(OperatorConfig(id="end"), logger)
        self.entries: list[Entry] = []

    def process(self, entry: Entry, now: int) -> None:
        del now
        self.entries.append(entry)


class LogPipeline:
    """Sends entries through operators, each to the next unless its ``output`` names others.

    Raises:
        ValueError: an operator is unknown or wrongly configured, or an output does not exist or leads back.

    """

    def __init__(self, operators: Sequence[Any], logger: logging.Logger) -> None:
        self._end = _Collector(logger)
        self._operators = [_built(index, raw, logger) for index, raw in enumerate(operators)]
        self._start = Operator(OperatorConfig(), logger)
        self._start.outputs = self._operators[:1] or [self._end]
        names = Counter(operator.name for operator in self._operators)
        seen: Counter[str] = Counter()
        for operator in self._operators:
            # as upstream: further ones of a type without an id get numbers
            seen[operator.name] += 1
            if names[operator.name] > 1 and seen[operator.name] > 1:
                operator.name = f"{operator.name}{seen[operator.name] - 1}"
        by_name: dict[str, Operator] = {operator.name: operator for operator in self._operators}
        by_name[self._end.name] = self._end
        for index, operator in enumerate(self._operators):
            following = self._operators[index + 1 : index + 2] or [self._end]
            wanted = operator.output_names
            if isinstance(operator, Router):
                operator.by_name = by_name
                targets = [name for _, _, names_ in operator.routes for name in names_]
                self._check(operator, targets, by_name, index)
                continue
            self._check(operator, wanted, by_name, index)
            operator.outputs = [by_name[name] for name in wanted] if wanted else list(following)

    def _check(self, operator: Operator, names: Iterable[str], by_name: dict[str, Operator], index: int) -> None:
        for name in names:
            if name not in by_name:
                raise ValueError(f"operator '{operator.name}' wants output '{name}', which does not exist")
            target = by_name[name]
            if target is not self._end and self._operators.index(target) <= index:
                raise ValueError(f"operator '{operator.name}' has a circular dependency: output '{name}' is before it")

    def run(self, entries: Iterable[Entry], now: int) -> list[Entry]:
        """Run entries through the pipeline and return the output. Some operators buffer entries."""
        for entry in entries:
            self._start.send_alone(entry, now)
        return self._taken()

    def flush(self, now: int, *, is_end: bool = False) -> list[Entry]:
        """Flush the operators' buffers, and return the entries that have timed out.

        With ``is_end`` (at shutdown), all buffered entries are returned.
        """
        for operator in self._operators:
            operator.flush(now, is_end=is_end)
        return self._taken()

    def _taken(self) -> list[Entry]:
        entries, self._end.entries = self._end.entries, []
        return entries


def _built(index: int, raw: Any, logger: logging.Logger) -> Operator:
    if not isinstance(raw, dict) or not isinstance(raw.get("type"), str):
        raise ValueError(f"operators[{index}]: missing required field 'type'")  # noqa: TRY004 - data, not code
    if raw["type"] not in _TYPES:
        raise ValueError(
            f"operators[{index}]: unsupported type '{raw['type']}' (valid values: {', '.join(sorted(_TYPES))})"
        )
    config_type, operator_type = _TYPES[raw["type"]]
    try:
        config: OperatorConfig = decode(raw, config_type)
    except (DecodingError, InvalidError) as error:
        raise ValueError(f"operators[{index}]: {'; '.join(str(problem) for problem in _problems(error))}") from error
    built: Operator = operator_type(config, logger)
    return built


def _problems(error: DecodingError | InvalidError) -> list[str]:
    return [" ".join(map(str, problem)) if isinstance(problem, tuple) else str(problem) for problem in error.problems]
