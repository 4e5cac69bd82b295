"""Query cost limits and cost estimation."""

from collections.abc import Sequence
from dataclasses import dataclass

from sextant._shared.foundation.clock import Clock
from sextant._shared.promlib.model.labels import Matcher
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.samples import SeriesGroup
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.promql import Limits
from sextant._systems.prometheus.query_memory import MemoryWatch


@dataclass(frozen=True, slots=True)
class Budget:
    """The limits of one API or rule query. For ``series`` and ``samples_read``, 0 means unlimited."""

    seconds: float = 120.0
    samples: int = 50_000_000
    series: int = 0
    samples_read: int = 0

    def limits(self, clock: Clock) -> Limits:
        """Return the engine limits for a query, with its timeout counted from now."""
        deadline = clock.monotonic() + self.seconds
        return Limits(
            self.samples,
            lambda: clock.monotonic() > deadline,
            max_series=self.series,
            max_read=self.samples_read,
            lacks_memory=MemoryWatch().lacks,
        )


class CostEstimator(MemoryStorage):
    """A storage that returns no data, but estimates from the index of ``source`` how much a query would read."""

    def __init__(self, source: Queryable, scrape_seconds: float) -> None:
        super().__init__()
        self._source = source
        self._interval = scrape_seconds * 1000
        self.cost = {"seriesTouched": 0, "samplesRead": 0}

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> list[SeriesGroup]:
        count = len(self._source.series([matchers], start, end))
        self.cost["seriesTouched"] += count
        self.cost["samplesRead"] += count * max(1, round((end - start) / self._interval))
        return []
