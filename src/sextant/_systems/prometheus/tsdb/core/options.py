"""TSDB options. Each field means the same as the Prometheus flag of that name."""

from dataclasses import dataclass
from typing import Final

MINUTE: Final = 60_000
HOUR: Final = 60 * MINUTE
DAY: Final = 24 * HOUR


@dataclass(frozen=True, slots=True)
class Options:
    """TSDB options. Durations are in milliseconds and sizes in bytes; 0 means unlimited or off unless stated."""

    retention_time: int = 15 * DAY
    """How long samples are kept (``--storage.tsdb.retention.time``). With 0, only ``retention_size`` limits them."""
    retention_size: int = 0
    """``--storage.tsdb.retention.size``, which covers blocks and WAL together."""
    retention_percentage: float = 0.0
    """``storage.tsdb.retention.percentage`` in the configuration file: a share of the data disk."""
    out_of_order_window: int = 0
    """How late an out-of-order sample may be: ``storage.tsdb.out_of_order_time_window`` in the configuration file."""
    min_block_duration: int = 2 * HOUR
    """The time range of the smallest blocks (``--storage.tsdb.min-block-duration``)."""
    max_block_duration: int = 0
    """``--storage.tsdb.max-block-duration``; 0 is a tenth of the retention time, at most 31 days."""
    max_exemplars: int = 100_000
    """The capacity of the exemplar storage (``storage.exemplars.max_exemplars``). With 0, no exemplars are kept."""
    has_lock_file: bool = True
    """Whether the data directory is locked. False with ``--storage.tsdb.no-lockfile``."""
    max_series: int = 10_000_000
    """Maximum number of series in one head."""
    max_target_series: int = 500_000
    """How many series one target may have."""
    head_bytes: int = 256 << 20
    """The head size at which it is flushed to a block, regardless of its age."""
    max_ahead: int = 0
    """If the newest sample is further ahead of the clock, the clock was set back, and ingestion resumes at its time."""

    def block_ranges(self) -> tuple[int, ...]:
        """Return the block durations used by compaction, shortest first."""
        longest = self.max_block_duration
        if longest <= 0:
            longest = min(self.retention_time // 10, 31 * DAY) if self.retention_time > 0 else 31 * DAY
        ranges = [self.min_block_duration]
        for factor in (12, 7, 4):
            if ranges[-1] * factor <= longest:
                ranges.append(ranges[-1] * factor)
        return tuple(ranges)
