"""The metrics server: scraping, storage, PromQL and alerting. Upstream counterpart: Prometheus.

``Database`` reads stored samples without a server.
"""

from typing import TYPE_CHECKING

from sextant.foundation.deferred import deferred_exports

if TYPE_CHECKING:
    from sextant.metrics.database import Answer as Answer
    from sextant.metrics.database import Database as Database

__all__ = ["Answer", "Database"]
__getattr__ = deferred_exports(__name__, dict.fromkeys(__all__, ".database"))
