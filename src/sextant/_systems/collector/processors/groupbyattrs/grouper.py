"""The ``groupbyattrs`` processor."""

from functools import partial
from typing import Final

from sextant._systems.collector.component import Consumer, Level, Payload, Settings, Signal
from sextant._systems.collector.processors.groupbyattrs.config import GroupByAttrsConfig
from sextant._systems.collector.wireplan.processor import PlannedProcessor
from sextant._systems.collector.wiresteps.grouping import Regroup

_NAMES: Final = {Signal.TRACES: "span", Signal.METRICS: "metric", Signal.LOGS: "log"}


class Grouper(PlannedProcessor):
    """The ``groupbyattrs`` processor. An item's attribute overrides the resource's."""

    drops = True
    needs = Level.COUNT

    def __init__(self, config: GroupByAttrsConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._keys = list(dict.fromkeys(config.keys))
        self._meter = settings.meter

    @property
    def takes_views(self) -> bool:
        return True

    def process(self, payload: Payload) -> Payload | None:
        if self.steps is None:  # the first payload tells the signal
            self.steps = [Regroup(self._keys, partial(self._report, _NAMES[payload.signal]))]
        return super().process(payload)

    def _report(self, item: str, resources: int, grouped: int, others: int) -> None:
        prefix = "otelcol_processor_groupbyattrs"
        text = f"Distribution of groups extracted for {item}s"
        self._meter.histogram(f"{prefix}_{item}_groups", text).record(resources)
        for kind, verb, count in (("grouped", "had", grouped), ("non_grouped", "did not have", others)):
            if count:
                text = f"Number of {item}s that {verb} attributes grouped"
                self._meter.counter(f"{prefix}_num_{kind}_{item}s", text).add(count)
