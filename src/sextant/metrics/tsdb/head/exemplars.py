"""The in-memory exemplar storage."""

from collections import deque
from collections.abc import Sequence

from sextant.prometheus.model.batch import Exemplar
from sextant.prometheus.model.labels import Labels, Matcher, matches_all


class Exemplars:
    """A circular buffer of exemplars. One thread writes; others may read."""

    def __init__(self, limit: int) -> None:
        self._ring: deque[tuple[Labels, Exemplar]] = deque(maxlen=limit)
        self._newest: dict[Labels, Exemplar] = {}

    def __len__(self) -> int:
        return len(self._ring)

    def new_ones(self, series: Labels, exemplars: Sequence[Exemplar]) -> list[tuple[Labels, Exemplar]]:
        """Filter out exemplars that are already stored, as targets repeat an exemplar until they have a newer one."""
        if not self._ring.maxlen:
            return []
        newest = self._newest.get(series)
        return [(series, exemplar) for exemplar in exemplars if newest is None or exemplar.time > newest.time]

    def add(self, exemplars: Sequence[tuple[Labels, Exemplar]]) -> None:
        for series, exemplar in exemplars:
            if len(self._ring) == self._ring.maxlen:
                evicted_series, evicted = self._ring.popleft()
                if self._newest.get(evicted_series) is evicted:
                    del self._newest[evicted_series]
            self._ring.append((series, exemplar))
            self._newest[series] = exemplar

    def resize(self, limit: int) -> None:
        """Change the buffer's capacity."""
        self._ring = deque(self._ring, limit)
        self._newest = dict(self._ring)

    def all(self) -> list[tuple[Labels, Exemplar]]:
        return list(self._ring)

    def select(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int
    ) -> list[tuple[Labels, list[Exemplar]]]:
        """Return the exemplars in a time range for the series that match any matcher set.

        They are grouped by series, in time order.
        """
        by_series: dict[Labels, list[Exemplar]] = {}
        for series, exemplar in self._ring.copy():
            if start <= exemplar.time <= end:
                by_series.setdefault(series, []).append(exemplar)
        matching = [series for series in by_series if any(matches_all(matchers, series) for matchers in matcher_sets)]
        return [(series, sorted(by_series[series], key=lambda exemplar: exemplar.time)) for series in sorted(matching)]
