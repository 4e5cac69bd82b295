"""What a store counts while it works: filled where things happen, read by whoever shows them."""

from typing import Final

from sextant.foundation.clock import Clock
from sextant.foundation.exposition import Histogram
from sextant.store.engine import PutResponse, RangeResponse, TxnResponse

COMMIT_BOUNDS: Final = tuple(0.001 * 2**step for step in range(14))
"""In seconds; etcd's, from 1 ms to 8 s."""


SLOW_SECONDS: Final = 0.1


class Measures:
    """Counters since the process began; they outlive a log that is opened again."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._began_at: float | None = None
        self.commit_seconds = Histogram(COMMIT_BOUNDS)
        """From when a batch went to the disk until the loop knew that it was safe."""
        self.puts = self.ranges = self.deletes = self.transactions = 0
        """Operations that were asked for, those inside transactions too."""
        self.committed = 0
        """Writes that were acknowledged; also those that changed nothing and waited for what they rest on."""
        self.slow = 0
        """Batches that took longer than etcd finds right."""
        self.failed = 0
        """Writes that were accepted and then could not be made durable."""

    def batch_began(self) -> None:
        self._began_at = self._clock.monotonic()

    def batch_ended(self) -> None:
        if self._began_at is not None:
            seconds = self._clock.monotonic() - self._began_at
            self.commit_seconds.observe(seconds)
            self.slow += seconds > SLOW_SECONDS
            self._began_at = None

    def count(self, response: TxnResponse) -> int:
        """Count the operations of a transaction, also those of transactions inside it."""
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
