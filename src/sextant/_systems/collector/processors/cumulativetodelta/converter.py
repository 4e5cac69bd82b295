"""The ``cumulative_to_delta`` processor, which tracks the previous data point of each series to compute deltas."""

from collections.abc import Callable
from functools import cache, partial
from typing import Any

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import Consumer, Settings
from sextant._systems.collector.datapoints.metric import KINDS
from sextant._systems.collector.datapoints.processor import StreamProcessor
from sextant._systems.collector.datapoints.temporality import ToDelta
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.processors.cumulativetodelta.config import TYPES, CumulativeToDeltaConfig, MatchMetrics
from sextant._systems.collector.processors.matching import text_test
from sextant._systems.collector.slicing import ENCODED_ITEMS_AT_ONCE
from sextant._systems.collector.wireplan.nodes import Matcher


class Converter(StreamProcessor):
    """The ``cumulative_to_delta`` processor. Metrics that it does not convert pass through unchanged."""

    def __init__(self, config: CumulativeToDeltaConfig, settings: Settings, next_: Consumer) -> None:
        names = {KINDS[kind]: Matcher(partial(self._selects, kind=kind)) for kind in TYPES.values()}
        super().__init__(ToDelta(names, config.initial_value, int(settings.clock.now() * 1e9)), settings, next_)
        self._max_staleness = config.max_staleness
        self._included = _test(config.include, default=True)
        self._excluded = _test(config.exclude, default=False)
        self._counter = cache(self._outcome_counter)
        settings.meter.gauge(
            "otelcol_cumulativetodelta_streams_tracked",
            "Number of metric streams currently tracked in memory for cumulative-to-delta conversion.",
            callback=lambda: self._tracker.table.size,
        )

    async def start(self, host: Host) -> None:
        if self._max_staleness:
            host.spawn(self._sweep_every(self._max_staleness, self._oldest), name="forgetting series")

    def _oldest(self) -> int:
        return int((self._settings.clock.now() - self._max_staleness) * 1e9)

    def _items_at_once(self) -> int:
        return ENCODED_ITEMS_AT_ONCE if prefers_encoded() else super()._items_at_once()

    def _count(self, kind: str, reason: str, points: int, /) -> None:
        self._counter(kind, reason).add(points)

    def _outcome_counter(self, kind: str, reason: str) -> Any:
        """Return the counter of the points that were dropped for a ``reason`` or, without one, converted."""
        name, meter = "otelcol_cumulativetodelta_datapoints", self._settings.meter
        if reason:
            text = "Number of datapoints dropped instead of being converted."
            return meter.counter(f"{name}_dropped", text, metric_type=kind, reason=reason)
        text = "Number of datapoints converted from cumulative to delta temporality."
        return meter.counter(name, text, metric_type=kind)

    def _selects(self, name: str, kind: str) -> bool:
        return self._included(name, kind) and not self._excluded(name, kind)


def _test(wanted: MatchMetrics, *, default: bool) -> Callable[[str, str], bool]:
    """Return a predicate on metric name and type. ``default`` applies to criteria that are not set."""
    has_name = text_test(wanted.metrics, wanted.match_type) if wanted.metrics else None
    kinds = {TYPES[kind.lower()] for kind in wanted.metric_types}

    def test(name: str, kind: str) -> bool:
        answers = [has_name(name)] if has_name is not None else []
        if kinds:
            answers.append(kind in kinds)
        return (all(answers) if default else any(answers)) if answers else default

    return test
