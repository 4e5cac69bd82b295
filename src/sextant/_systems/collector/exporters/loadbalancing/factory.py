"""The factory of ``loadbalancing``."""

from sextant._systems.collector.component import Signal, Stability, exporter
from sextant._systems.collector.exporters.loadbalancing.config import LoadBalancingConfig
from sextant._systems.collector.exporters.loadbalancing.exporter import build

FACTORY = exporter("loadbalancing", LoadBalancingConfig, build, dict.fromkeys(Signal, Stability.ALPHA))
