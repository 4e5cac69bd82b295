"""The in-memory exemplar storage."""

import threading
from collections.abc import Sequence

from sextant._shared.promlib.columns.columns import packed_exemplar, unpack_exemplar
from sextant._shared.promlib.columns.keys import decode_key, encode_key
from sextant._shared.promlib.columns.packed import exemplar_time
from sextant._shared.promlib.model.batch import Exemplar
from sextant._shared.promlib.model.labels import Labels, Matcher, matches_all
from sextant._systems.prometheus.tsdb.packed.exemplar_ring import ExemplarRing, by_series


class Exemplars:
    """A circular buffer of exemplars. One thread writes; others may read."""

    def __init__(self, limit: int) -> None:
        self._ring = ExemplarRing(limit)
        self._lock = threading.Lock()

    def __len__(self) -> int:
        return len(self._ring.keys)

    @property
    def is_enabled(self) -> bool:
        return self._ring.limit > 0

    def sift(self, keys: list[bytes], exemplars: list[bytes], window: int) -> tuple[list[int], list[int]]:
        """Check packed exemplars, each with the key of its series, as ``ExemplarRing.sift`` does."""
        return self._ring.sift(keys, exemplars, window)

    def new_ones(self, series: Labels, exemplars: Sequence[Exemplar]) -> list[tuple[Labels, Exemplar]]:
        """Filter out exemplars that are already stored, as targets repeat an exemplar until they have a newer one."""
        rows, _ = self.sift([encode_key(series)] * len(exemplars), list(map(packed_exemplar, exemplars)), 0)
        return [(series, exemplars[row]) for row in rows] if self.is_enabled else []

    def add(self, exemplars: Sequence[tuple[Labels, Exemplar]]) -> None:
        kept = exemplars[-self._ring.limit :]
        self.add_packed([encode_key(series) for series, _ in kept], [packed_exemplar(one) for _, one in kept])

    def add_packed(self, keys: list[bytes], exemplars: list[bytes]) -> None:
        with self._lock:
            self._ring.add(keys, exemplars)

    def resize(self, limit: int) -> None:
        """Change the buffer's capacity."""
        if limit != self._ring.limit:
            ring = ExemplarRing(limit)
            ring.add(*self._snapshot())
            self._ring = ring

    def _snapshot(self) -> tuple[list[bytes], list[bytes]]:
        with self._lock:
            return self._ring.in_order()

    def all(self) -> list[tuple[Labels, Exemplar]]:
        keys, exemplars = self._snapshot()
        labels = {key: decode_key(key) for key in set(keys)}
        return [(labels[key], unpack_exemplar(exemplar)) for key, exemplar in zip(keys, exemplars, strict=True)]

    def select(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int
    ) -> list[tuple[Labels, list[Exemplar]]]:
        """Return the exemplars in a time range for the series that match any matcher set.

        They are grouped by series, in time order.
        """
        found = self.select_packed(matcher_sets, start, end)
        return [(series, list(map(unpack_exemplar, packed))) for series, packed in found]

    def select_packed(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int
    ) -> list[tuple[Labels, list[bytes]]]:
        """Return the same as ``select``, with packed exemplars."""
        groups = {decode_key(key): own for key, own in by_series(*self._snapshot(), start, end).items()}
        matching = [series for series in groups if any(matches_all(matchers, series) for matchers in matcher_sets)]
        return [(series, sorted(groups[series], key=exemplar_time)) for series in sorted(matching)]
