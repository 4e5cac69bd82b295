"""The factory of ``basicauth``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.basicauth.extension import BasicAuthConfig, build

FACTORY = extension("basicauth", BasicAuthConfig, build, Stability.BETA)
