"""Per-model-version statistics: request rate, latency and dropped requests."""

from collections import deque

from sextant.foundation.clock import Clock
from sextant.foundation.jsonio import JSONObject

HISTORY_SECONDS = 60
RATE_SECONDS = 5
DELAYS_KEPT = 1000


class ModelStats:
    """Statistics of one model version: totals since it was loaded, and the last minute."""

    def __init__(self, clock: Clock) -> None:
        self.served = self.failed = self.dropped = 0
        self.seconds = 0.0
        self._clock = clock
        self._delays: deque[float] = deque(maxlen=DELAYS_KEPT)
        self._by_second: dict[int, int] = {}

    def count_served(self, arrival: float) -> None:
        now = self._clock.monotonic()
        self.served += 1
        self.seconds += now - arrival
        self._delays.append(now - arrival)
        self._by_second[int(now)] = self._by_second.get(int(now), 0) + 1
        if len(self._by_second) > HISTORY_SECONDS + 1:
            del self._by_second[next(iter(self._by_second))]

    def summary(self) -> JSONObject:
        """Return request rates per full second, and latencies in seconds over the last 1,000 requests."""
        now = int(self._clock.monotonic())
        history = [self._by_second.get(second, 0) for second in range(now - HISTORY_SECONDS, now)]
        delays = sorted(self._delays)
        return {
            "served": self.served,
            "failed": self.failed,
            "dropped": self.dropped,
            "rate": sum(history[-RATE_SECONDS:]) / RATE_SECONDS,
            "history": history,
            **{f"p{rank}": delays[len(delays) * rank // 100] if delays else None for rank in (50, 99)},
        }
