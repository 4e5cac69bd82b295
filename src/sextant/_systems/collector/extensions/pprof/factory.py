"""The factory of ``pprof``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.pprof.extension import Pprof, PprofConfig

FACTORY = extension("pprof", PprofConfig, Pprof, Stability.BETA)
