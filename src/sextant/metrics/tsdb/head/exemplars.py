"""The in-memory exemplar storage."""

from collections import deque
from collections.abc import Sequence

from sextant.prometheus.model.batch import Exemplar
from sextant.prometheus.model.labels import Labels, Matcher, matches_all


class Exemplars:
    """A circular buffer of exemplars. One thread writes; others may read."""

    def __init__(self, limit: int) -> None:
        self._kept: deque[tuple[Labels, Exemplar]] = deque(maxlen=limit)
        self._newest: dict[Labels, Exemplar] = {}

    def __len__(self) -> int:
        return len(self._kept)

    def new_ones(self, series: Labels, exemplars: Sequence[Exemplar]) -> list[tuple[Labels, Exemplar]]:
        """Filter out exemplars that are already stored, as targets repeat an exemplar until they have a newer one."""
        if not self._kept.maxlen:
            return []
        newest = self._newest.get(series)
        return [(series, found) for found in exemplars if newest is None or found.time > newest.time]

    def add(self, exemplars: Sequence[tuple[Labels, Exemplar]]) -> None:
        for series, exemplar in exemplars:
            if len(self._kept) == self._kept.maxlen:
                oldest, gone = self._kept.popleft()
                if self._newest.get(oldest) is gone:
                    del self._newest[oldest]
            self._kept.append((series, exemplar))
            self._newest[series] = exemplar

    def resize(self, limit: int) -> None:
        """Change the buffer's capacity."""
        self._kept = deque(self._kept, limit)
        self._newest = dict(self._kept)

    def all(self) -> list[tuple[Labels, Exemplar]]:
        return list(self._kept)

    def select(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int
    ) -> list[tuple[Labels, list[Exemplar]]]:
        """Return the exemplars in a time range for the series that match any matcher set.

        They are grouped by series, in time order.
        """
        found: dict[Labels, list[Exemplar]] = {}
        for series, exemplar in self._kept.copy():
            if start <= exemplar.time <= end:
                found.setdefault(series, []).append(exemplar)
        wanted = [series for series in found if any(matches_all(matchers, series) for matchers in matcher_sets)]
        return [(series, sorted(found[series], key=lambda exemplar: exemplar.time)) for series in sorted(wanted)]
