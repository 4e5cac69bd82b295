"""Configuration of the ``filter`` processor: OTTL conditions, and the legacy ``include`` and ``exclude`` lists."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from sextant._systems.collector.component import Config, Signal
from sextant._systems.collector.ottl.errors import ParseError
from sextant._systems.collector.ottl.inference import infer
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.statements import Condition, ErrorMode, Parser
from sextant._systems.collector.ottl.walk import CONTEXTS_OF
from sextant._systems.collector.processors.filter.functions import functions_for
from sextant._systems.collector.processors.matching import AttributeMatch, MatchProperties, RegexpOptions
from sextant._systems.collector.processors.ottl_environment import TIMELESS

_LISTS: Final = ("trace_conditions", "metric_conditions", "log_conditions")
_LEVELS: Final = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
SEVERITIES: Final = {
    **{str(number): number for number in range(1, 25)},
    **{f"{level}{step or ''}": 4 * place + (step or 1) for place, level in enumerate(_LEVELS) for step in (0, 2, 3, 4)},
}


class Group(Config, frozen=True):
    """A group of ORed conditions. Each one's context is inferred, unless it is given."""

    context: str = ""
    conditions: list[str] = msgspec.field(default_factory=list)
    error_mode: ErrorMode | None = None

    def read(self, signal: Signal, environment: Environment) -> dict[str, list[Condition]]:
        """Compile the OTTL conditions, grouped by context.

        Raises:
            ParseError: a condition is invalid, or no context supports everything that it uses.

        """
        candidates = CONTEXTS_OF[signal]
        context = self.context.lower()
        if context and context not in candidates:
            raise ParseError(f"unknown context {context} (valid values: {', '.join(candidates)})")
        found: dict[str, list[Condition]] = {}
        for text in self.conditions:
            name = context or infer(candidates, functions_for, conditions=[text])
            parser = Parser(name, functions_for(name), environment, needs_context_names=not context)
            found.setdefault(name, []).extend(parser.conditions([text]))
        return found


class TraceFilters(Config, frozen=True):
    """``traces``: OTTL drop conditions for resources, spans and span events."""

    resource: list[str] = msgspec.field(default_factory=list)
    span: list[str] = msgspec.field(default_factory=list)
    spanevent: list[str] = msgspec.field(default_factory=list)


class SpanFilters(Config, frozen=True):
    """``spans``: the legacy ``include`` and ``exclude`` filters for spans."""

    include: MatchProperties | None = None
    exclude: MatchProperties | None = None


class MetricProperties(Config, frozen=True):
    """Matches metrics by name or by resource attributes. ``expr`` expressions match on the data points' labels."""

    match_type: Literal["strict", "regexp", "expr"] = "strict"
    regexp: RegexpOptions | None = None
    metric_names: list[str] = msgspec.field(default_factory=list)
    expressions: list[str] = msgspec.field(default_factory=list)
    resource_attributes: list[AttributeMatch] = msgspec.field(default_factory=list)


class MetricFilters(Config, frozen=True):
    """One signal's filters: OTTL drop conditions by context, or legacy ``include`` and ``exclude`` properties."""

    include: MetricProperties | None = None
    exclude: MetricProperties | None = None
    regexp: RegexpOptions | None = None
    resource: list[str] = msgspec.field(default_factory=list)
    metric: list[str] = msgspec.field(default_factory=list)
    datapoint: list[str] = msgspec.field(default_factory=list)


class SeverityProperties(Config, frozen=True):
    """Matches log records by a minimum severity, given as a name or a number."""

    min: str = ""
    match_undefined: bool = False

    def __post_init__(self) -> None:
        if self.min and self.min.upper() not in SEVERITIES:
            raise ValueError(f"'{self.min}' is not a valid severity: not a valid severity")


class LogProperties(Config, frozen=True):
    """The properties that the legacy ``include`` and ``exclude`` filters match log records by."""

    match_type: Literal["strict", "regexp"] = "strict"
    resource_attributes: list[AttributeMatch] = msgspec.field(default_factory=list)
    record_attributes: list[AttributeMatch] = msgspec.field(default_factory=list)
    severity_texts: list[str] = msgspec.field(default_factory=list)
    severity_number: SeverityProperties | None = None
    bodies: list[str] = msgspec.field(default_factory=list)


class LogFilters(Config, frozen=True):
    """One signal's filters: OTTL drop conditions by context, or legacy ``include`` and ``exclude`` properties."""

    include: LogProperties | None = None
    exclude: LogProperties | None = None
    resource: list[str] = msgspec.field(default_factory=list)
    log_record: list[str] = msgspec.field(default_factory=list)


class FilterConfig(Config, frozen=True):
    """Configuration of the ``filter`` processor: the data to drop, by signal.

    Conditions on profiles are accepted but have no effect.
    """

    error_mode: ErrorMode = ErrorMode.IGNORE
    trace_conditions: list[Group] = msgspec.field(default_factory=list)
    metric_conditions: list[Group] = msgspec.field(default_factory=list)
    log_conditions: list[Group] = msgspec.field(default_factory=list)
    profile_conditions: list[Any] = msgspec.field(default_factory=list)
    profiles: dict[str, list[str]] = msgspec.field(default_factory=dict)
    traces: TraceFilters = TraceFilters()
    spans: SpanFilters = SpanFilters()
    metrics: MetricFilters = MetricFilters()
    logs: LogFilters = LogFilters()

    @staticmethod
    def prepared(raw: Mapping[str, Any]) -> dict[str, Any]:
        """Rewrite the raw configuration before decoding, so that a list of plain conditions becomes a single group."""
        return {key: _groups(value) if key in _LISTS else value for key, value in raw.items()}

    def __post_init__(self) -> None:
        self._check_styles()
        problems: list[str] = []
        for signal in Signal:
            for group in self.groups(signal):
                try:
                    group.read(signal, TIMELESS)
                except ParseError as error:
                    problems.append(str(error))
        if problems:
            raise ValueError("; ".join(problems))

    def _check_styles(self) -> None:
        for name, conditions, properties, inferred in (
            ("traces", self.traces != TraceFilters(), self.spans != SpanFilters(), self.trace_conditions),
            ("metrics", *_styles(self.metrics, ("resource", "metric", "datapoint")), self.metric_conditions),
            ("logs", *_styles(self.logs, ("resource", "log_record")), self.log_conditions),
        ):
            if conditions and properties:
                raise ValueError(
                    f'cannot use conditions of "{name}" and the settings include, exclude at the same time'
                )
            if inferred and (conditions or properties):
                key = f"{name.removesuffix('s')}_conditions"
                raise ValueError(
                    f'cannot use context inferred conditions "{key}" and the settings "{name}" at the same time'
                )

    def groups(self, signal: Signal) -> Sequence[Group]:
        """Return a signal's condition groups. Conditions listed per context, as under ``traces``, become one group."""
        by_context: dict[Signal, tuple[list[Group], dict[str, list[str]]]] = {
            Signal.TRACES: (
                self.trace_conditions,
                {"resource": self.traces.resource, "span": self.traces.span, "spanevent": self.traces.spanevent},
            ),
            Signal.METRICS: (
                self.metric_conditions,
                {
                    "resource": self.metrics.resource,
                    "metric": self.metrics.metric,
                    "datapoint": self.metrics.datapoint,
                },
            ),
            Signal.LOGS: (self.log_conditions, {"resource": self.logs.resource, "log": self.logs.log_record}),
        }
        inferred, named = by_context[signal]
        return [*inferred, *(Group(context=name, conditions=texts) for name, texts in named.items() if texts)]


def _styles(filters: MetricFilters | LogFilters, conditions: Sequence[str]) -> tuple[bool, bool]:
    has_conditions = any(getattr(filters, name) for name in conditions)
    return has_conditions, filters.include is not None or filters.exclude is not None


def _groups(values: Any) -> Any:
    if not isinstance(values, list):
        return values
    if None in values or "" in values:
        raise ValueError("condition cannot be empty")
    plain = [value for value in values if not isinstance(value, Mapping)]
    if plain and len(plain) < len(values):
        raise ValueError(
            "configuring multiple configuration styles is not supported, please use only Basic configuration or only"
            " Advanced configuration"
        )
    return [{"conditions": plain}] if plain else values
