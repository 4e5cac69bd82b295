"""The process-wide self-metrics of service discovery, under Prometheus' metric names."""

from contextvars import ContextVar
from typing import Final

from sextant._shared.foundation.instruments import Meter

CONFIG_NAME: Final = ContextVar("discovery_config", default="")
"""The scrape job or Alertmanager configuration that the current task discovers targets for."""

METER: Final = Meter()
REFRESH_FAILURES: Final = METER.counter(
    "prometheus_sd_refresh_failures_total", "Refreshes that failed.", "config", "mechanism"
)
KUBERNETES_FAILURES: Final = METER.counter("prometheus_sd_kubernetes_failures_total", "Failed lists and watches.")
FILE_READ_ERRORS: Final = METER.counter("prometheus_sd_file_read_errors_total", "Target files that were unreadable.")
DNS_LOOKUP_FAILURES: Final = METER.counter("prometheus_sd_dns_lookup_failures_total", "DNS lookups that failed.")
