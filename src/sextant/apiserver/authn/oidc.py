"""OpenID Connect ID token authentication. The reason for a rejection is logged by the server."""

import asyncio
import logging
import math
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlsplit

import orjson

from sextant.apimachinery.cel import EvaluationError
from sextant.apiserver.authn import jws
from sextant.apiserver.authn.config import Claim, Issuer, JWTConfig, PrefixedClaim, expression_over
from sextant.apiserver.authn.serviceaccount import CREDENTIAL_ID
from sextant.apiserver.authn.tokens import TokenResult, refused
from sextant.apiserver.request.user import UserInfo
from sextant.foundation.clock import Clock
from sextant.foundation.errors import one_sentence
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import TransportError
from sextant.wire.limits import ClientLimits
from sextant.wire.tls import ClientTLS

_KEYS_SECONDS, _RETRY_SECONDS, _FETCH_SECONDS, _NOT_BEFORE_LEEWAY_SECONDS = 3600.0, 10.0, 10.0, 60.0
_log = logging.getLogger("sextant.apiserver.authn")


class IssuerKeys:
    """An issuer's signing keys, fetched on demand. The cached keys stay in use while the issuer is down."""

    def __init__(self, issuer: Issuer, clock: Clock) -> None:
        self._issuer = issuer
        self._clock = clock
        self._keys: dict[str, jws.PublicKey] = {}
        self._asked_at = -math.inf
        self._lock = asyncio.Lock()

    async def no_older_than(self, seconds: float) -> dict[str, jws.PublicKey]:
        if self._clock.monotonic() - self._asked_at >= seconds:
            async with self._lock:
                if self._clock.monotonic() - self._asked_at >= seconds:
                    await self._fetch()
        return self._keys

    async def _fetch(self) -> None:
        url = self._issuer.url
        try:
            found = await self._get(self._issuer.discovery_url or f"{url.rstrip('/')}/.well-known/openid-configuration")
            if found.get("issuer") == url:
                self._keys = jws.read_key_set(await self._get(str(found.get("jwks_uri"))))
            else:
                _log.warning("issuer %s calls itself %r", url, found.get("issuer"))
        except (TransportError, OSError, ValueError, jws.TokenError) as error:
            _log.warning("the keys of issuer %s could not be read: %s", url, one_sentence(error))
        self._asked_at = self._clock.monotonic()

    async def _get(self, url: str) -> JSONObject:
        parts = urlsplit(url)
        if parts.scheme != "https":
            raise ValueError(f"{url!r} is no https URL")
        tls = ClientTLS(ca_data=self._issuer.certificate_authority.encode() or None)
        client = HttpClient(f"https://{parts.netloc}", tls, limits=ClientLimits(response_bytes=1 << 20))
        try:
            target = f"{parts.path or '/'}?{parts.query}".rstrip("?")
            reply = await client.request("GET", target, timeout_seconds=_FETCH_SECONDS)
        finally:
            await client.close()
        if reply.status != 200 or not isinstance(document := orjson.loads(reply.body), dict):
            raise ValueError(f"{url} answers {reply.status} without a JSON object")
        return document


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
            claims = await self._verified(token)
            self._check(claims)
            return TokenResult(self._user(claims), audiences)
        except (jws.TokenError, EvaluationError) as error:
            _log.info("a token of %s is refused: %s", self._config.issuer.url, error)
            raise refused() from error

    async def _verified(self, token: str) -> JSONObject:
        try:
            return jws.verify(token, await self._keys.no_older_than(_KEYS_SECONDS), self._algorithms)
        except jws.TokenError:  # the issuer may have a new key
            return jws.verify(token, await self._keys.no_older_than(_RETRY_SECONDS), self._algorithms)

    def _check(self, claims: JSONObject) -> None:
        expires, begins = claims.get("exp"), claims.get("nbf", 0)
        if not isinstance(expires, int | float) or not isinstance(begins, int | float):
            raise jws.TokenError("exp and nbf must be numbers")
        if not begins - _NOT_BEFORE_LEEWAY_SECONDS <= self._clock.now() < expires:
            raise jws.TokenError("it is expired, or not yet valid")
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
