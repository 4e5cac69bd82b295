"""The factory of ``k8s_lineage``."""

from sextant.telemetry.component import Signal, Stability, processor
from sextant.telemetry.processors.k8s_lineage.lineage import Lineage, LineageConfig

FACTORY = processor("k8s_lineage", LineageConfig, Lineage, {Signal.TRACES: Stability.BETA})
