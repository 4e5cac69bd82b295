"""Tracks the samples that a remote-write endpoint has missed and must catch up on."""

from collections.abc import Hashable
from typing import Final

from sextant._shared.promlib.model.batch import Batch

SLICE_MILLISECONDS: Final = 60_000
"""The length of each time range that is reread from the storage while remote write catches up."""
NEAR_MILLISECONDS: Final = 5_000
"""Catching up ends with the first time range that ends this close to the present."""
LAG_MILLISECONDS: Final = 3_600_000
"""How far before its scrape a sample with an explicit timestamp is searched for in the storage."""


class Backlog:
    """The catch-up state of an endpoint. Samples from ``since`` on are reread from storage; older ones are buffered.

    When the older ones exceed the buffer's limit, ``since`` moves back instead, and some samples are sent twice.
    """

    def __init__(self, since: int, limit: int) -> None:
        self.is_read = False
        """Whether the last missed time range has been taken for rereading.

        From then on, all new batches are buffered.
        """
        self._since = self._newest = since
        self._limit = limit
        self._held: list[tuple[Hashable, Batch]] = []
        self._size = 0

    def add(self, source: Hashable, batch: Batch) -> None:
        """Record a scrape batch that was stored locally but not queued for remote write."""
        self._newest = max([self._newest, batch.time, *batch.times.values()])
        if not self.is_read:
            if _oldest(batch) >= self._since:
                return
            batch = _before(batch, self._since)
        self._held.append((source, batch))
        self._size += len(batch.series) + len(batch.vanished)
        if self._size > self._limit and self.is_read:
            self.is_read = False
            for held_source, held in self.take_held():
                self.add(held_source, held)  # keeps only what the next time range will not have
        elif self._size > self._limit:
            oldest = min(max(_oldest(held), held.time - LAG_MILLISECONDS) for _, held in self.take_held())
            self._since = min(self._since, oldest)

    def take_held(self) -> list[tuple[Hashable, Batch]]:
        """Remove and return the buffered batches.

        They must be sent before the next time range is reread from storage.
        """
        held, self._held, self._size = self._held, [], 0
        return held

    def take_slice(self, now: int) -> tuple[int, int]:
        """Return the next inclusive time range to reread from the storage, and advance past it."""
        start, end = self._since, self._since + SLICE_MILLISECONDS
        if end + NEAR_MILLISECONDS >= min(now, self._newest):
            end, self.is_read = self._newest, True
        self._since = end + 1
        return start, end


def _oldest(batch: Batch) -> int:
    return min([batch.time, *batch.times.values()])


def _before(batch: Batch, end: int) -> Batch:
    """Return the part of a batch that is older than ``end``."""
    kept = [place for place in range(len(batch.series)) if batch.times.get(place, batch.time) < end]
    return batch.subset(kept, batch.vanished if batch.time < end else ())
