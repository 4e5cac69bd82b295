"""The stanza pipeline: a chain or graph of operators."""

import logging
from collections.abc import Iterable, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final

from sextant._systems.collector.confmap.decoding import DecodingError, InvalidError, decode
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.base import Operator, OperatorConfig
from sextant._systems.collector.receivers.stanza.operators.config import SelfLogConfig
from sextant._systems.collector.receivers.stanza.operators.container import Container
from sextant._systems.collector.receivers.stanza.operators.field_parsers import (
    ScopeNameParser,
    SeverityParser,
    TimeParser,
    TraceParser,
)
from sextant._systems.collector.receivers.stanza.operators.parser_config import (
    ContainerConfig,
    ScopeNameParserConfig,
    SeverityParserConfig,
    SyslogParserConfig,
    TimeParserConfig,
    TraceParserConfig,
)
from sextant._systems.collector.receivers.stanza.operators.routing import ROUTING, Router
from sextant._systems.collector.receivers.stanza.operators.self_log import SelfLog
from sextant._systems.collector.receivers.stanza.operators.standard import PARSERS
from sextant._systems.collector.receivers.stanza.operators.syslog_parser import SyslogParser
from sextant._systems.collector.receivers.stanza.operators.transformers import CHANGES
from sextant._systems.collector.receivers.stanza.outputs.operators import OUTPUTS
from sextant._systems.collector.receivers.stanza.tolerance import tolerated

_TYPES: Final[dict[str, tuple[Any, Any]]] = {
    **PARSERS,
    **CHANGES,
    **ROUTING,
    **OUTPUTS,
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

    Mistakes that otelcol ignores are logged as warnings if ``warns``.

    Raises:
        ValueError: an operator is unknown or wrongly configured, or an output does not exist or leads back.

    """

    def __init__(self, operators: Sequence[Any], logger: logging.Logger, *, warns: bool = True) -> None:
        self._end = _Collector(logger)
        built: list[Operator] = []
        for index, raw in enumerate(operators):
            with tolerated() as mistakes:
                built.append(_built(index, raw, logger))
            if warns and mistakes:
                # as one text, since the log is sampled by format string
                logger.warning("%s", f"operators[{index}] ({built[index].name}): {'; '.join(mistakes)}")
        self._start = Operator(OperatorConfig(), logger)
        self._start.outputs = built[:1] or [self._end]
        self._operators = _connected(built, self._end)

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


def _connected(operators: list[Operator], end: Operator) -> list[Operator]:
    """Connect the operators, and return them in an order in which each precedes its outputs."""
    by_name = {end.name: end} | _by_name(operators)
    graph: dict[Operator, list[Operator]] = {}
    for index, operator in enumerate(operators):
        wanted = operator.output_names
        if isinstance(operator, Router):
            operator.by_name = by_name
            wanted = [name for _, _, names in operator.routes for name in names]
        for name in wanted:
            if name not in by_name:
                raise ValueError(f"operator '{operator.name}' wants output '{name}', which does not exist")
        operator.outputs = [by_name[name] for name in wanted] or operators[index + 1 : index + 2] or [end]
        graph[operator] = operator.outputs
    try:
        return list(TopologicalSorter(graph).static_order())[::-1]
    except CycleError as error:
        cycle = " -> ".join([member.name for member in error.args[1][::-1]])
        raise ValueError(f"operators have a circular dependency: {cycle}") from error


def _by_name(operators: list[Operator]) -> dict[str, Operator]:
    """Index the operators by name. As upstream, a repeated name gets the lowest free number appended."""
    by_name = {operator.name: operator for operator in reversed(operators)}
    for operator in operators:
        name, number = operator.name, 0
        while by_name.setdefault(operator.name, operator) is not operator:
            number += 1
            operator.name = f"{name}{number}"
    return by_name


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
