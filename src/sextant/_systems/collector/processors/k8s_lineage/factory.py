"""The factory of ``k8s_lineage``."""

from sextant._systems.collector.component import Signal, Stability, processor
from sextant._systems.collector.processors.k8s_lineage.lineage import Lineage, LineageConfig

FACTORY = processor("k8s_lineage", LineageConfig, Lineage, {Signal.TRACES: Stability.BETA})
