"""The storage of samples: a log and a head in memory, columnar blocks on disk.

Samples of one target stand in one matrix with one column of times, from the scrape to the block. Upstream counterpart:
Prometheus' ``tsdb``. The files are described in ``docs/format/metrics.md``.
"""

from sextant.metrics.tsdb.core.options import Options
from sextant.metrics.tsdb.storage import Storage

__all__ = ["Options", "Storage"]
