"""The factory of ``oauth2client``."""

from sextant._systems.collector.component import Stability, extension
from sextant._systems.collector.extensions.oauth2client.extension import OAuth2Client, OAuth2Config

FACTORY = extension("oauth2client", OAuth2Config, OAuth2Client, Stability.BETA)
