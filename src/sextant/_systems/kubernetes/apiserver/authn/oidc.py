"""OpenID Connect ID token authentication. The reason for a rejection is logged by the server."""

import logging
from collections.abc import Sequence
from typing import Any

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.cel import EvaluationError
from sextant._shared.wire import jws
from sextant._shared.wire.oidc import RemoteKeySet, check_lifetime
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.authn.config import Claim, Issuer, JWTConfig, PrefixedClaim, expression_over
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import CREDENTIAL_ID
from sextant._systems.kubernetes.apiserver.authn.tokens import TokenResult, refused
from sextant._systems.kubernetes.apiserver.request.user import UserInfo

_NOT_BEFORE_LEEWAY_SECONDS = 60.0
_log = logging.getLogger("sextant.apiserver.authn")


class IssuerKeys(RemoteKeySet):
    """The signing keys of an issuer of the authentication configuration."""

    def __init__(self, issuer: Issuer, clock: Clock) -> None:
        tls = ClientTLS(ca_data=issuer.certificate_authority.encode() or None)
        super().__init__(issuer.url, tls, clock, _log, discovery_url=issuer.discovery_url or "")


class OIDCTokens:
    """Authenticates the OpenID Connect ID tokens of one issuer."""

    def __init__(self, config: JWTConfig, clock: Clock, algorithms: Sequence[str] = jws.ALGORITHMS) -> None:
        self._config = config
        self._clock = clock
        self._algorithms = algorithms
        self._keys = IssuerKeys(config.issuer, clock)

    async def authenticate_token(self, token: str, audiences: tuple[str, ...]) -> TokenResult | None:
        try:
            if jws.unverified_claims(token).get("iss") != self._config.issuer.url:
                return None
        except jws.TokenError:
            return None
        try:
            claims = await self._keys.verify(token, self._algorithms)
            self._check(claims)
            return TokenResult(self._user(claims), audiences)
        except (jws.TokenError, EvaluationError) as error:
            _log.info("a token of %s is refused: %s", self._config.issuer.url, error)
            raise refused() from error

    def _check(self, claims: JSONObject) -> None:
        check_lifetime(claims, self._clock.now(), _NOT_BEFORE_LEEWAY_SECONDS)
        if set(self._config.issuer.audiences).isdisjoint(_texts(claims.get("aud"))):
            raise jws.TokenError(f"it is meant for {claims.get('aud')!r}")
        if self._config.claim_mappings.username.claim == "email" and claims.get("email_verified", True) is not True:
            raise jws.TokenError("email not verified")
        for rule in self._config.claim_validation_rules:
            value = _value(rule, claims)
            if not (value == rule.required_value if rule.claim else value is True):
                raise jws.TokenError(rule.message or f"{rule.claim or rule.expression} is not as required")

    def _user(self, claims: JSONObject) -> UserInfo:
        mappings = self._config.claim_mappings
        name, uid = _value(mappings.username, claims), _value(mappings.uid, claims) if mappings.uid else ""
        if not name or not isinstance(name, str) or not isinstance(uid, str):
            raise jws.TokenError("username and uid must be strings")
        extra = {
            mapping.key: _texts(_evaluate("claims", mapping.value_expression, claims)) for mapping in mappings.extra
        }
        extra[CREDENTIAL_ID] = (f"JTI={claims['jti']}",) if claims.get("jti") else ()
        extra = {key: values for key, values in extra.items() if values}
        user = UserInfo((mappings.username.prefix or "") + name, uid, _groups(mappings.groups, claims), extra)
        shown = orjson.loads(orjson.dumps({"username": user.name, "uid": uid, "groups": user.groups, "extra": extra}))
        for rule in self._config.user_validation_rules:
            if _evaluate("user", rule.expression, shown) is not True:
                raise jws.TokenError(rule.message or f"{rule.expression} does not hold")
        return user


def _evaluate(variable: str, source: str, value: JSONObject) -> Any:
    return expression_over(variable, source).evaluate({variable: value})


def _value(source: Claim, claims: JSONObject) -> Any:
    return claims.get(source.claim) if source.claim else _evaluate("claims", source.expression, claims)


def _groups(source: PrefixedClaim | None, claims: JSONObject) -> tuple[str, ...]:
    return tuple((source.prefix or "") + name for name in _texts(_value(source, claims))) if source else ()


def _texts(value: Any) -> tuple[str, ...]:
    items = value if isinstance(value, list) else [] if value is None else [value]
    if not all(isinstance(item, str) for item in items):
        raise jws.TokenError(f"expected a string or a list of strings, got {value!r}")
    return tuple(filter(None, items))
