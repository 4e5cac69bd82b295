"""TSDB statistics, for self-metrics and status pages."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from sextant._systems.prometheus.model.storage import Refusal


@dataclass(frozen=True, slots=True)
class StorageStats:
    """TSDB statistics. Counters start with the process; times are in milliseconds and sizes in bytes."""

    series: int
    """The number of series in memory."""
    head_chunks: int
    """The counterpart of Prometheus' head chunks: the number of column blocks and sample buffer runs in memory."""
    first_time: int
    """The oldest sample timestamp in memory, or 0 if there are no samples."""
    last_time: int
    oldest_time: int
    """The oldest timestamp including blocks, or 0 if there are no samples."""
    samples: int
    """Samples appended so far."""
    refused: Mapping[Refusal, int]
    exemplars: int
    log_bytes: int
    blocks: int
    block_bytes: int
    is_replaying: bool
    """Whether WAL replay is still in progress."""
    refused_in_scrapes: Mapping[Refusal, int] = field(default_factory=dict)
    """The part of ``refused`` that targets exposed. Stale markers do not count."""
    failed_compactions: int = 0
    """Failed attempts to flush, compact, import or delete blocks."""
    clean_start: int = -1
    """1 if the previous process released the lock file, 0 if it did not, and -1 without a lock file."""
    log_segment: int = 0
    """The number of the WAL file being written."""
    created_series: int = 0
    """Series added to a head, without those that a scrape carried over from the previous one."""
