"""Remote-write shards: one queue per source, so that its samples stay in order despite concurrent requests."""

from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from sextant.metrics.remote.write_batches import Part


@dataclass(slots=True)
class _Lane:
    waiting: deque[tuple[Part, float]] = field(default_factory=deque)
    is_taken: bool = False


@dataclass(slots=True)
class Load:
    """The content of one request, and the shards it was taken from."""

    parts: list[Part]
    lanes: list[Hashable]

    def __len__(self) -> int:
        return sum(map(len, self.parts))


class Lanes:
    """One queue per source. A shard with a request in flight is blocked until that request completes."""

    def __init__(self) -> None:
        self._lanes: dict[Hashable, _Lane] = {}
        self._ready: deque[Hashable] = deque()
        self.samples = 0
        """The number of queued samples."""

    def add(self, source: Hashable, parts: Sequence[Part], now: float) -> None:
        """Append what is to be sent for a source."""
        lane = self._lanes.setdefault(source, _Lane())
        if not lane.waiting and not lane.is_taken and parts:
            self._ready.append(source)
        for part in parts:
            lane.waiting.append((part, now))
            self.samples += len(part)

    def oldest(self) -> float | None:
        """Return when the first unblocked shard's oldest entry was queued."""
        return self._lanes[self._ready[0]].waiting[0][1] if self._ready else None

    def take(self, most: int) -> Load | None:
        """Take at least one part, and more up to the sample limit. Return None if no shard is ready."""
        load = Load([], [])
        size = 0
        while self._ready:
            source = self._ready[0]
            lane = self._lanes[source]
            if load.parts and size + len(lane.waiting[0][0]) > most:
                break
            self._ready.popleft()
            lane.is_taken = True
            load.lanes.append(source)
            while lane.waiting and (not load.parts or size + len(lane.waiting[0][0]) <= most):
                part, _ = lane.waiting.popleft()
                load.parts.append(part)
                size += len(part)
        self.samples -= size
        return load if load.parts else None

    def release(self, load: Load) -> None:
        """Unblock the shards of a request that succeeded or was abandoned."""
        for source in load.lanes:
            lane = self._lanes[source]
            lane.is_taken = False
            if lane.waiting:
                self._ready.append(source)
            else:
                del self._lanes[source]

    def clear(self) -> int:
        """Drop everything queued, and return the number of samples dropped."""
        dropped, self.samples = self.samples, 0
        self._ready.clear()
        for source, lane in list(self._lanes.items()):
            lane.waiting.clear()
            if not lane.is_taken:
                del self._lanes[source]
        return dropped
