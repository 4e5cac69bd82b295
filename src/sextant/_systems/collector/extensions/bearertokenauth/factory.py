"""The factory of ``bearertokenauth``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.bearertokenauth.extension import BearerToken, BearerTokenConfig

FACTORY = extension("bearertokenauth", BearerTokenConfig, BearerToken, Stability.BETA)
