"""The factory of ``zpages``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.zpages.extension import ZPages, ZPagesConfig

FACTORY = extension("zpages", ZPagesConfig, ZPages, Stability.BETA)
