"""The factory of ``routing``."""

from sextant._systems.collector.component import Outlets, Settings, Signal, Stability, connector
from sextant._systems.collector.connectors.routing.config import RoutingConfig
from sextant._systems.collector.connectors.routing.routing import Routing


def build(source: Signal, target: Signal, config: RoutingConfig, settings: Settings, next_: Outlets) -> Routing:
    del target
    return Routing(source, config, settings, next_)


FACTORY = connector("routing", RoutingConfig, build, {(signal, signal): Stability.ALPHA for signal in Signal})
