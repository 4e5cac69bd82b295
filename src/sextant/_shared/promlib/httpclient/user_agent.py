"""The ``User-Agent`` header of outgoing requests."""

from typing import Final

from sextant import __version__

PROMETHEUS_VERSION: Final = "3.16.0"
"""The release of Prometheus whose behaviour Sextant follows."""
USER_AGENT: Final = f"Sextant/{__version__} (like Prometheus/3.16)"
"""Mentions Prometheus, because some exporters treat it differently from other clients."""
