"""The time series database: a WAL and an in-memory head, and columnar blocks on disk.

The samples of one target stay in one matrix with shared timestamps, from the scrape to the block. Upstream counterpart:
Prometheus' ``tsdb``. The files are described in ``docs/format/metrics.md``.
"""

from sextant._systems.prometheus.tsdb.core.options import Options
from sextant._systems.prometheus.tsdb.storage import Storage

__all__ = ["Options", "Storage"]
