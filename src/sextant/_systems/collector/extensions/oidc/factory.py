"""The factory of the extension ``oidc``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.oidc.extension import OIDC, OIDCConfig

FACTORY = extension("oidc", OIDCConfig, OIDC, Stability.BETA)
