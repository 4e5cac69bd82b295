"""What a storage says of itself in numbers, for its own metrics and status pages."""

from collections.abc import Mapping
from dataclasses import dataclass

from sextant.metrics.model.storage import Refusal


@dataclass(frozen=True, slots=True)
class Figures:
    """Counters begin with the process; times are milliseconds, sizes bytes."""

    series: int
    """Those in memory."""
    pages: int
    """Panels and runs of samples in memory, which take the place of Prometheus' head chunks."""
    first_time: int
    """Of the samples in memory; 0 if there are none, as is the last."""
    last_time: int
    oldest_time: int
    """Of all samples, also of those in blocks; 0 if there are none."""
    samples: int
    """Taken in so far."""
    refused: Mapping[Refusal, int]
    exemplars: int
    log_bytes: int
    blocks: int
    block_bytes: int
    is_replaying: bool
    """Whether samples from before the start are still missing."""
