"""Service-account issuer discovery: the OpenID configuration and JWKS for verifying tokens externally."""

import orjson

from sextant._shared.wire.http.messages import Reply
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import ServiceAccountTokens
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.replies import bytes_reply, json_reply
from sextant._systems.kubernetes.apiserver.request.routes import Routes

CONFIGURATION_PATH = "/.well-known/openid-configuration"
KEYS_PATH = "/openid/v1/jwks"


class IssuerDiscovery:
    """Serves the OpenID configuration and the JWKS of the service-account token issuer.

    The role system:service-account-issuer-discovery grants access to both.
    """

    def __init__(self, issuer: str, tokens: ServiceAccountTokens) -> None:
        self._issuer = issuer
        self._tokens = tokens

    def install(self, routes: Routes) -> None:
        routes.paths[CONFIGURATION_PATH] = self.configuration
        routes.paths[KEYS_PATH] = self.keys

    async def configuration(self, _context: RequestContext) -> Reply:
        algorithms = sorted({key["alg"] for key in self._tokens.key_set()["keys"]})
        return json_reply(
            {
                "issuer": self._issuer,
                "jwks_uri": f"{self._issuer.rstrip('/')}{KEYS_PATH}",
                "response_types_supported": ["id_token"],
                "subject_types_supported": ["public"],
                "id_token_signing_alg_values_supported": algorithms,
            }
        )

    async def keys(self, _context: RequestContext) -> Reply:
        return bytes_reply(orjson.dumps(self._tokens.key_set()), "application/jwk-set+json")
