"""Metrics of CRI calls and their errors."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.exposition import Histogram

_BOUNDS = (0.005, 0.0125, 0.03125, 0.078125, 0.1953125, 0.48828125, 1.220703125, 3.0517578125, 7.62939453125)


class RuntimeOperationMetrics:
    """Metrics of CRI calls by operation type: counts, errors and durations."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.calls: Counter[str] = Counter()
        self.errors: Counter[str] = Counter()
        self.seconds: dict[str, Histogram] = {}

    @contextmanager
    def counted(self, method: str) -> Iterator[None]:
        """Count one CRI call; an exception in the block counts as an error."""
        kind = "".join(f"_{character.lower()}" if character.isupper() else character for character in method).strip("_")
        started = self._clock.monotonic()
        self.calls[kind] += 1
        try:
            yield
        except BaseException:
            self.errors[kind] += 1
            raise
        finally:
            self.seconds.setdefault(kind, Histogram(_BOUNDS)).observe(self._clock.monotonic() - started)
