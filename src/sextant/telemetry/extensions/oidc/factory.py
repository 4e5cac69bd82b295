"""The factory of the extension ``oidc``."""

from sextant.telemetry.component import Stability, extension
from sextant.telemetry.extensions.oidc.extension import OIDC, OIDCConfig

FACTORY = extension("oidc", OIDCConfig, OIDC, Stability.BETA)
