"""Compiles the legacy ``include`` and ``exclude`` lists to drop predicates."""

from collections.abc import Iterator, Mapping

from sextant._systems.collector.component import Signal
from sextant._systems.collector.processors.filter.config import (
    SEVERITIES,
    FilterConfig,
    LogProperties,
    MetricProperties,
)
from sextant._systems.collector.processors.filter.labels import label_test
from sextant._systems.collector.processors.matching import (
    MatchProperties,
    MatchType,
    Predicate,
    SeverityMatch,
    chosen,
    item_test,
    negated,
)
from sextant._systems.collector.wireplan.compiler import UnplannedError


def unwanted(signal: Signal, config: FilterConfig, *, is_planned: bool = False) -> Iterator[Mapping[str, Predicate]]:
    """Yield the drop predicates of the legacy filters, by OTTL context. An item is dropped if any is true.

    With ``is_planned``, they take the cursor of a wire plan.
    """
    if signal is Signal.TRACES:
        for properties in (config.spans.include, config.spans.exclude):
            if properties is not None:
                properties.check(signal)
        keeps = chosen(config.spans.include, config.spans.exclude, signal, is_planned=is_planned)
        yield {} if keeps is None else {"span": negated(keeps, is_planned=is_planned)}
    elif signal is Signal.LOGS:
        if config.logs.include is not None and _has_any(config.logs.include):
            yield {"log": negated(_log_test(config.logs.include, is_planned), is_planned=is_planned)}
        if config.logs.exclude is not None and _has_any(config.logs.exclude):
            yield {"log": _log_test(config.logs.exclude, is_planned)}
    else:
        if config.metrics.include is not None:
            tests = _metric_tests(config.metrics.include, is_planned)
            yield {name: negated(test, is_planned=is_planned) for name, test in tests.items()}
        if config.metrics.exclude is not None:
            yield _metric_tests(config.metrics.exclude, is_planned)


def _has_any(properties: LogProperties) -> bool:
    return properties != LogProperties(match_type=properties.match_type)


def _log_test(properties: LogProperties, is_planned: bool) -> Predicate:
    severity = properties.severity_number
    return item_test(
        MatchProperties(
            match_type=properties.match_type,
            resources=properties.resource_attributes,
            attributes=properties.record_attributes,
            log_severity_texts=properties.severity_texts,
            log_bodies=properties.bodies,
            log_severity_number=None
            if severity is None
            else SeverityMatch(min=SEVERITIES.get(severity.min.upper(), 0), match_undefined=severity.match_undefined),
        ),
        Signal.LOGS,
        is_planned=is_planned,
    )


def _metric_tests(properties: MetricProperties, is_planned: bool) -> dict[str, Predicate]:
    """Return the predicates for the metric and resource contexts, omitting one that has no criteria."""
    tests: dict[str, Predicate] = {}
    kind: MatchType = "regexp" if properties.match_type == "regexp" else "strict"
    if properties.match_type == "expr":
        if properties.expressions and is_planned:
            raise UnplannedError("match_type: expr reads whole metrics")
        if properties.expressions:
            tests["metric"] = label_test(properties.expressions)
    elif properties.metric_names:
        by_name = MatchProperties(match_type=kind, metric_names=properties.metric_names)
        tests["metric"] = item_test(by_name, Signal.METRICS, is_planned=is_planned)
    if properties.resource_attributes:
        by_resource = MatchProperties(match_type=kind, resources=properties.resource_attributes)
        tests["resource"] = item_test(by_resource, Signal.METRICS, is_planned=is_planned)
    return tests
