"""The metrics server: scraping, storage, PromQL and alerting. Upstream counterpart: Prometheus.

``Database`` reads stored samples without a server.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sextant.metrics.database import Answer as Answer
    from sextant.metrics.database import Database as Database

__all__ = ["Answer", "Database"]


def __getattr__(name: str) -> Any:
    # loaded on first use: few who import a part of the system read its files
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.database"), name)
