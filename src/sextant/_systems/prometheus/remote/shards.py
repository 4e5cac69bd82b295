"""Remote-write shards. A series always uses the same shard, so its samples stay in order."""

from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

from sextant._systems.prometheus.remote.write_batches import Part


@dataclass(slots=True, eq=False)
class _Shard:
    source: Hashable
    shard_count: int
    number: int
    waiting: deque[tuple[Part, float]] = field(default_factory=deque)
    samples: int = 0
    is_taken: bool = False


@dataclass(slots=True)
class ShardBatch:
    """The samples of one remote-write request, and the shards they were taken from."""

    parts: list[Part]
    shards: list[_Shard]

    def __len__(self) -> int:
        return sum(map(len, self.parts))


class Shards:
    """The remote-write queues: one for each shard of each sample source, such as a scrape target.

    A shard with a request in flight is blocked until that request completes. After a source has been resharded, its new
    shards are blocked until the old ones are drained.
    """

    def __init__(self) -> None:
        self._sources: dict[Hashable, dict[int, dict[int, _Shard]]] = {}
        """The shards in use, by source, then by shard count in the order of resharding, then by number."""
        self._ready: deque[_Shard] = deque()
        self.samples = 0
        """The number of queued samples."""

    def add(self, source: Hashable, parts: Sequence[Part], now: float) -> None:
        """Append batches of samples to their shards."""
        for part in parts:
            shardings = self._sources.setdefault(source, {})
            shards = shardings.setdefault(part.shard_count, {})
            if part.shard not in shards:
                shards[part.shard] = _Shard(source, part.shard_count, part.shard)
                if part.shard_count == next(iter(shardings)):
                    self._ready.append(shards[part.shard])
            shards[part.shard].waiting.append((part, now))
            shards[part.shard].samples += len(part)
            self.samples += len(part)

    def shard_count(self, source: Hashable) -> int:
        """Return the number of shards that the source's newest unsent samples are spread over."""
        return max(self._sources.get(source, ()), default=1)

    def pending(self, source: Hashable) -> int:
        """Return the number of samples that are queued in the source's newest sharding."""
        shards = self._sources.get(source, {}).get(self.shard_count(source), {})
        return sum(shard.samples for shard in shards.values())

    def oldest(self) -> float | None:
        """Return when the oldest entry of the next shard to be sent was queued, or None if no shard is ready."""
        return self._ready[0].waiting[0][1] if self._ready else None

    def take(self, limit: int) -> ShardBatch | None:
        """Dequeue the samples for one request, and block their shards.

        Take at least one batch, and more up to ``limit`` samples. Return None if no shard is ready.
        """
        load = ShardBatch([], [])
        size = 0
        while self._ready:
            shard = self._ready[0]
            if load.parts and size + len(shard.waiting[0][0]) > limit:
                break
            self._ready.popleft()
            shard.is_taken = True
            load.shards.append(shard)
            while shard.waiting and (not load.parts or size + len(shard.waiting[0][0]) <= limit):
                part, _ = shard.waiting.popleft()
                load.parts.append(part)
                shard.samples -= len(part)
                size += len(part)
            if shard.waiting:
                break  # topping the request up would block another shard, which could be sent in parallel
        self.samples -= size
        return load if load.parts else None

    def release(self, load: ShardBatch) -> None:
        """Unblock the shards of a request that succeeded or was abandoned."""
        for shard in load.shards:
            shard.is_taken = False
            if shard.waiting:
                self._ready.append(shard)
            else:
                self._remove(shard)

    def _remove(self, shard: _Shard) -> None:
        """Forget a drained shard. The last one of its sharding unblocks the next sharding."""
        shardings = self._sources[shard.source]
        del shardings[shard.shard_count][shard.number]
        if not shardings[shard.shard_count]:
            del shardings[shard.shard_count]
            if shardings:
                self._ready.extend(next(iter(shardings.values())).values())
            else:
                del self._sources[shard.source]

    def clear(self) -> int:
        """Drop everything queued, and return the number of samples dropped."""
        dropped, self.samples = self.samples, 0
        sources, self._sources = self._sources, {}
        self._ready.clear()
        for source, shardings in sources.items():
            for shard_count, shards in shardings.items():
                for shard in shards.values():
                    shard.waiting.clear()
                    shard.samples = 0
                if in_flight := {number: shard for number, shard in shards.items() if shard.is_taken}:
                    self._sources[source] = {shard_count: in_flight}
        return dropped
