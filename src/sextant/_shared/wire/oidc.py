"""OpenID Connect for relying parties: discovery of an issuer's signing keys, and the lifetime of its tokens."""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from urllib.parse import urlsplit

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire import jws
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.proxies import environment_proxy
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS

_KEYS_SECONDS, _RETRY_SECONDS, _FETCH_SECONDS = 3600.0, 10.0, 10.0


class RemoteKeySet:
    """An issuer's signing keys, fetched on demand. The cached keys stay in use while the issuer is down.

    ``jwks_uri`` skips discovery. Only HTTPS is spoken unless ``allows_http``. ``proxy`` gives an origin's proxy.
    """

    def __init__(
        self,
        issuer: str,
        tls: ClientTLS,
        clock: Clock,
        logger: logging.Logger,
        *,
        discovery_url: str = "",
        jwks_uri: str = "",
        allows_http: bool = False,
        proxy: Callable[[str], str] = environment_proxy,
    ) -> None:
        self._issuer = issuer
        self._tls = tls
        self._clock = clock
        self._logger = logger
        self._discovery_url = discovery_url or f"{issuer.rstrip('/')}/.well-known/openid-configuration"
        self._jwks_uri = jwks_uri
        self._schemes = ("https", "http") if allows_http else ("https",)
        self._proxy = proxy
        self._keys: dict[str, jws.PublicKey] = {}
        self._asked_at = -math.inf
        self._lock = asyncio.Lock()

    async def verify(self, token: str, algorithms: Sequence[str] = jws.ALGORITHMS) -> JSONObject:
        """Verify a token's signature and return its claims.

        Raises:
            TokenError: no key of the issuer has signed it.

        """
        try:
            return jws.verify(token, await self.no_older_than(_KEYS_SECONDS), algorithms)
        except jws.TokenError:  # the issuer may have a new key
            return jws.verify(token, await self.no_older_than(_RETRY_SECONDS), algorithms)

    async def no_older_than(self, seconds: float) -> dict[str, jws.PublicKey]:
        if self._clock.monotonic() - self._asked_at >= seconds:
            async with self._lock:
                if self._clock.monotonic() - self._asked_at >= seconds:
                    await self._fetch()
        return self._keys

    async def _fetch(self) -> None:
        url = self._issuer
        try:
            found = (
                {"issuer": url, "jwks_uri": self._jwks_uri} if self._jwks_uri else await self._get(self._discovery_url)
            )
            if found.get("issuer") == url:
                self._keys = jws.read_key_set(await self._get(str(found.get("jwks_uri"))))
            else:
                self._logger.warning("issuer %s calls itself %r", url, found.get("issuer"))
        except (TransportError, OSError, ValueError, jws.TokenError) as error:
            self._logger.warning("the keys of issuer %s could not be read: %s", url, one_sentence(error))
        self._asked_at = self._clock.monotonic()

    async def _get(self, url: str) -> JSONObject:
        parts = urlsplit(url)
        if parts.scheme not in self._schemes:
            raise ValueError(f"{url!r} is no https URL")
        origin, tls = f"{parts.scheme}://{parts.netloc}", self._tls if parts.scheme == "https" else None
        client = HttpClient(origin, tls, limits=ClientLimits(response_bytes=1 << 20), proxy=self._proxy(origin))
        try:
            target = f"{parts.path or '/'}?{parts.query}".rstrip("?")
            reply = await client.request("GET", target, timeout_seconds=_FETCH_SECONDS)
        finally:
            await client.close()
        if reply.status != 200 or not isinstance(document := orjson.loads(reply.body), dict):
            raise ValueError(f"{url} answers {reply.status} without a JSON object")
        return document


def check_lifetime(claims: JSONObject, now: float, not_before_leeway: float) -> None:
    """Check the claims ``exp``, which is required, and ``nbf``.

    Raises:
        TokenError: the token is not valid at the Unix time ``now``.

    """
    expires, begins = claims.get("exp"), claims.get("nbf", 0)
    if not isinstance(expires, int | float) or not isinstance(begins, int | float):
        raise jws.TokenError("exp and nbf must be numbers")
    if not begins - not_before_leeway <= now < expires:
        raise jws.TokenError("it is expired, or not yet valid")
