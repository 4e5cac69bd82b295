"""Statistics of model versions and of video sources."""

from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject

HISTORY_SECONDS = 60
RATE_SECONDS = 5
DELAYS_KEPT = 1000


class ModelStats:
    """Statistics of one model version: totals since it was loaded, and the last minute."""

    def __init__(self, clock: Clock) -> None:
        self.served = self.failed = self.dropped = 0
        self.seconds = self.queue_seconds = self.compute_seconds = 0.0
        self.inferences = 0
        self.batches: Counter[int] = Counter()
        """The number of executions, by batch size."""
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

    def count_execution(self, requests: Sequence[tuple[int, float]], started: float) -> None:
        """Count a batch that has just ended. ``requests`` has the size and queue time of each that succeeded."""
        if requests:
            size = sum(size for size, _ in requests)
            self.inferences += size
            self.batches[size] += 1
            self.queue_seconds += sum(seconds for _, seconds in requests)
            self.compute_seconds += (self._clock.monotonic() - started) * len(requests)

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


@dataclass(slots=True)
class SourceStats:
    """Statistics of one video source, over all runs of its program."""

    name: str
    is_up: bool = False
    """Whether the running program has delivered a frame."""
    frames: int = 0
    last_frame: float = 0.0
    """The time of the last frame, in seconds since the epoch."""
    restarts: Counter[str] = field(default_factory=Counter)
    """By reason: ``ended``, ``silent`` or ``failed``."""
    problem: str = ""
    stage_failures: int = 0
    stage_problem: str = ""
