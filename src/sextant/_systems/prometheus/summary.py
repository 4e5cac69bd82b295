"""Prometheus summaries of durations, for the server's self-metrics."""

import math
from collections import deque
from collections.abc import Sequence
from typing import Final

from sextant._shared.foundation.exposition import family, label_text

_WINDOW_SECONDS: Final = 600.0
_WINDOW_OBSERVATIONS: Final = 2048


class Summary:
    """A sum, a count, and the quantiles ``ranks`` of the latest observations. ``now`` is a monotonic time."""

    def __init__(self, name: str, text: str, ranks: Sequence[float] = (0.5, 0.9, 0.99), /, **labels: str) -> None:
        self._name = name
        self._text = text
        self._ranks = ranks
        self._labels = tuple(labels.items())
        self._recent: deque[tuple[float, float]] = deque(maxlen=_WINDOW_OBSERVATIONS)
        self._count = 0
        self._total = 0.0

    def observe(self, seconds: float, now: float) -> None:
        self._recent.append((now, seconds))
        self._count += 1
        self._total += seconds

    def lines(self, now: float) -> list[str]:
        recent = sorted(seconds for ended, seconds in list(self._recent) if ended >= now - _WINDOW_SECONDS)
        values = []
        for rank in self._ranks:
            quantile = recent[math.ceil(rank * len(recent)) - 1] if recent else "NaN"
            values.append(f"{label_text([*self._labels, ('quantile', str(rank))])} {quantile}")
        labels = label_text(self._labels)
        values += [f"_sum{labels} {self._total}", f"_count{labels} {self._count}"]
        return family(self._name, "summary", self._text, *values)
