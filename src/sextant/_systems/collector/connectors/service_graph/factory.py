"""The factory of ``service_graph``."""

from sextant._systems.collector.component import Outlets, Settings, Signal, Stability, connector
from sextant._systems.collector.connectors.service_graph.config import ServiceGraphConfig
from sextant._systems.collector.connectors.service_graph.service_graph import ServiceGraph


def build(
    source: Signal, target: Signal, config: ServiceGraphConfig, settings: Settings, next_: Outlets
) -> ServiceGraph:
    del source, target
    return ServiceGraph(config, settings, next_)


FACTORY = connector("service_graph", ServiceGraphConfig, build, {(Signal.TRACES, Signal.METRICS): Stability.ALPHA})
