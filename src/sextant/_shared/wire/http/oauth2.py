"""OAuth 2.0 token requests (RFC 6749), as Go's ``x/oauth2`` makes them, and a cache for the token."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus, urlencode

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.http.basic_auth import basic_header

type PostForm = Callable[[list[tuple[str, str]], bytes], Awaitable[bytes]]
"""Posts headers and a body to the token endpoint and returns the body of a successful response."""
_HEADERS: Final = (("content-type", "application/x-www-form-urlencoded"), ("accept", "application/json"))


class TokenError(Exception):
    """The token endpoint's response contains no token."""


class Token(NamedTuple):
    """An access token and its lifetime in seconds, 0 if the server states none."""

    value: str
    lifetime: float


async def request_token(post: PostForm, form: Mapping[str, Any], *headers: tuple[str, str]) -> Token:
    """Send one OAuth 2.0 token request with the parameters ``form`` and extra ``headers``, and return the token.

    ``post`` sends headers and a body to the token endpoint and returns the response body; its errors propagate.

    Raises:
        TokenError: the response contains no token.

    """
    body = await post([*_HEADERS, *headers], urlencode(form, doseq=True).encode())
    try:
        response = orjson.loads(body)
        if isinstance(value := response["access_token"], str):
            return Token(value, float(response.get("expires_in") or 0))
    except (ValueError, TypeError, KeyError) as error:
        raise TokenError("the reply has no access_token") from error
    raise TokenError("the reply has no access_token")


async def client_credentials_grant(
    post: PostForm, form: Mapping[str, Any], client_id: str, secret: str, *, refusal: type[Exception]
) -> Token:
    """Request a token with the OAuth 2.0 client credentials grant.

    ``post`` sends a request to the token endpoint, and ``form`` holds extra parameters. The credentials are first sent
    in the Authorization header. If ``post`` raises the exception type ``refusal``, they are sent again in the form,
    since some servers accept only that.
    """
    form = {"grant_type": "client_credentials", **form}
    try:
        return await request_token(
            post, form, ("authorization", basic_header(quote_plus(client_id), quote_plus(secret)))
        )
    except refusal:
        return await request_token(post, {**form, "client_id": client_id, "client_secret": secret})


class TokenCache:
    """Caches an OAuth 2.0 access token across requests. ``fetch`` returns a new token and how long to use it."""

    def __init__(self, fetch: Callable[[], Awaitable[Token]], clock: Clock) -> None:
        self._fetch = fetch
        self._clock = clock
        self._lock = asyncio.Lock()
        self._token = ""
        self._renew_at = -math.inf

    async def get(self) -> str:
        async with self._lock:
            if (now := self._clock.monotonic()) >= self._renew_at:
                self._token, lifetime = await self._fetch()
                self._renew_at = now + lifetime
            return self._token
