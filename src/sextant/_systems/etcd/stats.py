"""The store's counters and histograms, from which its metrics are exported."""

from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.exposition import Histogram
from sextant._systems.etcd.engine import PutResponse, RangeResponse, TxnResponse

COMMIT_BOUNDS: Final = tuple(0.001 * 2**step for step in range(14))
"""The histogram buckets of commit latency, in seconds: etcd's, from 1 ms to 8 s."""


SLOW_SECONDS: Final = 0.1


class StoreStats:
    """The store's counters since process start. They are not reset when the log is reopened."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._began_at: float | None = None
        self.commit_seconds = Histogram(COMMIT_BOUNDS)
        """The time from submitting a batch to the disk until the loop learns that it is durable."""
        self.puts = self.ranges = self.deletes = self.transactions = 0
        """The number of requested operations, including those inside transactions."""
        self.committed = 0
        """The number of acknowledged writes, including no-op writes that waited for pending ones."""
        self.slow = 0
        """The number of commit batches that exceeded etcd's threshold for a slow operation."""
        self.failed = 0
        """The number of writes that were accepted but could not be made durable."""

    def batch_began(self) -> None:
        self._began_at = self._clock.monotonic()

    def batch_ended(self) -> None:
        if self._began_at is not None:
            seconds = self._clock.monotonic() - self._began_at
            self.commit_seconds.observe(seconds)
            self.slow += seconds > SLOW_SECONDS
            self._began_at = None

    def count(self, response: TxnResponse) -> int:
        """Add a transaction's operations, including nested ones, to the counters, and return their number."""
        total = 0
        for response_op in response.responses:
            if isinstance(response_op, TxnResponse):
                total += self.count(response_op)
                continue
            total += 1
            if isinstance(response_op, PutResponse):
                self.puts += 1
            elif isinstance(response_op, RangeResponse):
                self.ranges += 1
            else:
                self.deletes += 1
        return total
