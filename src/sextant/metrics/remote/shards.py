"""Remote-write shards: one queue per source, so that its samples stay in order despite concurrent requests."""

from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from sextant.metrics.remote.write_batches import Part


@dataclass(slots=True)
class _Shard:
    waiting: deque[tuple[Part, float]] = field(default_factory=deque)
    is_taken: bool = False


@dataclass(slots=True)
class ShardBatch:
    """The samples of one remote-write request, and the shards they were taken from."""

    parts: list[Part]
    shards: list[Hashable]

    def __len__(self) -> int:
        return sum(map(len, self.parts))


class Shards:
    """The remote-write shards: one queue per sample source, such as a scrape target.

    A shard with a request in flight is blocked until that request completes.
    """

    def __init__(self) -> None:
        self._shards: dict[Hashable, _Shard] = {}
        self._ready: deque[Hashable] = deque()
        self.samples = 0
        """The number of queued samples."""

    def add(self, source: Hashable, parts: Sequence[Part], now: float) -> None:
        """Append batches of samples to the shard of their source."""
        shard = self._shards.setdefault(source, _Shard())
        if not shard.waiting and not shard.is_taken and parts:
            self._ready.append(source)
        for part in parts:
            shard.waiting.append((part, now))
            self.samples += len(part)

    def oldest(self) -> float | None:
        """Return when the oldest entry of the next shard to be sent was queued, or None if no shard is ready."""
        return self._shards[self._ready[0]].waiting[0][1] if self._ready else None

    def take(self, limit: int) -> ShardBatch | None:
        """Dequeue the samples for one request, and block their shards.

        Take at least one batch, and more up to ``limit`` samples. Return None if no shard is ready.
        """
        load = ShardBatch([], [])
        size = 0
        while self._ready:
            source = self._ready[0]
            shard = self._shards[source]
            if load.parts and size + len(shard.waiting[0][0]) > limit:
                break
            self._ready.popleft()
            shard.is_taken = True
            load.shards.append(source)
            while shard.waiting and (not load.parts or size + len(shard.waiting[0][0]) <= limit):
                part, _ = shard.waiting.popleft()
                load.parts.append(part)
                size += len(part)
        self.samples -= size
        return load if load.parts else None

    def release(self, load: ShardBatch) -> None:
        """Unblock the shards of a request that succeeded or was abandoned."""
        for source in load.shards:
            shard = self._shards[source]
            shard.is_taken = False
            if shard.waiting:
                self._ready.append(source)
            else:
                del self._shards[source]

    def clear(self) -> int:
        """Drop everything queued, and return the number of samples dropped."""
        dropped, self.samples = self.samples, 0
        self._ready.clear()
        for source, shard in list(self._shards.items()):
            shard.waiting.clear()
            if not shard.is_taken:
                del self._shards[source]
        return dropped
