"""The factory of ``loadbalancing``."""

from sextant.telemetry.component import Signal, Stability, exporter
from sextant.telemetry.exporters.loadbalancing.config import LoadBalancingConfig
from sextant.telemetry.exporters.loadbalancing.exporter import build

FACTORY = exporter("loadbalancing", LoadBalancingConfig, build, dict.fromkeys(Signal, Stability.ALPHA))
