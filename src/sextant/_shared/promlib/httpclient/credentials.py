"""Request credentials. Files are reread when they change, and OAuth2 tokens are refreshed before they expire."""

from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.files.credentials_file import WatchedFile
from sextant._shared.promlib.config.http_client import JWT_BEARER, BasicAuth, HttpClient, OAuth2
from sextant._shared.promlib.httpclient.errors import RequestError, StatusError
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.oauth2 import Token, TokenCache, TokenError, client_credentials_grant, request_token

if TYPE_CHECKING:
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import padding, rsa
else:
    hashes = DeferredModule("cryptography.hazmat.primitives.hashes")
    padding = DeferredModule("cryptography.hazmat.primitives.asymmetric.padding")
    serialization = DeferredModule("cryptography.hazmat.primitives.serialization")

type Pairs = list[tuple[str, str]]
type Post = Callable[[str, Pairs, bytes], Awaitable[bytes]]
"""Posts a body to a URL and returns the response body."""

EARLY_SECONDS: Final = 10.0
"""A token is refreshed this long before it expires."""
_CLAIMED_SECONDS: Final = 3600


class SecretFile:
    """A secret stored in a small file, stripped of whitespace and reread when the file changes."""

    def __init__(self, name: str) -> None:
        self._path = Path(name)
        self._file = WatchedFile(str(self._path))

    def read(self) -> str:
        """Return the secret, rereading the file if it has changed.

        Raises:
            RequestError: the file cannot be read.

        """
        try:
            return self._file.read()
        except (OSError, UnicodeDecodeError) as error:
            raise RequestError(f"unable to read {self._path}: {error}") from error


def _source(text: str, file: str) -> Callable[[], str]:
    return SecretFile(file).read if file else lambda: text


class Credentials:
    """Produces the authentication and custom headers that ``http_config`` adds to a request."""

    def __init__(self, settings: HttpClient, clock: Clock, post: Post) -> None:
        self._fixed: Pairs = []
        self._sources: list[tuple[str, Callable[[], str]]] = []
        self._token: TokenSource | None = None
        if settings.basic_auth is not None:
            self._sources.append(("authorization", _basic(settings.basic_auth)))
        elif settings.authorization is not None:
            given = settings.authorization
            value = _source(given.credentials.reveal(), given.credentials_file)
            self._sources.append(("authorization", lambda: f"{given.type} {value()}"))
        elif settings.oauth2 is not None:
            self._token = TokenSource(settings.oauth2, clock, post)
        for name, header in settings.http_headers.items():
            self._fixed += [(name, value) for value in header.values]
            self._fixed += [(name, value.reveal()) for value in header.secrets]
            self._sources += [(name, SecretFile(file).read) for file in header.files]

    async def headers(self) -> Pairs:
        """Return the headers for the next request.

        Raises:
            RequestError: a credentials file cannot be read, or the token request fails.

        """
        if not self._sources and self._token is None:
            return self._fixed
        found = [*self._fixed, *((name, source()) for name, source in self._sources)]
        if self._token is not None:
            found.append(("authorization", f"Bearer {await self._token.get()}"))
        return found


def _basic(settings: BasicAuth) -> Callable[[], str]:
    username = _source(settings.username, settings.username_file)
    password = _source(settings.password.reveal(), settings.password_file)
    return lambda: basic_header(username(), password())


class TokenSource:
    """An OAuth2 token, fetched on first use and shared until it expires."""

    def __init__(self, settings: OAuth2, clock: Clock, post: Post) -> None:
        self._settings = settings
        self._clock = clock
        self._post = post
        self._secret = _source(settings.client_secret.reveal(), settings.client_secret_file)
        self._key = _source(settings.client_certificate_key.reveal(), settings.client_certificate_key_file)
        self._cache = TokenCache(self._fetch, clock)

    async def get(self) -> str:
        """Return a valid token.

        Raises:
            RequestError: the token request fails.

        """
        return await self._cache.get()

    async def _fetch(self) -> Token:
        settings = self._settings
        post, form = partial(self._post, settings.token_url), dict(settings.endpoint_params)
        if settings.scopes:
            form["scope"] = " ".join(settings.scopes)
        try:
            if settings.grant_type == JWT_BEARER:
                token = await request_token(post, form | {"grant_type": JWT_BEARER, "assertion": self._assertion()})
            else:
                token = await client_credentials_grant(
                    post, form, settings.client_id, self._secret(), refusal=StatusError
                )
        except TokenError as error:
            raise RequestError(f"{settings.token_url}: {error}") from error
        return Token(token.value, (token.lifetime or _CLAIMED_SECONDS) - EARLY_SECONDS)

    def _assertion(self) -> str:
        """Return a signed JWT assertion that authenticates the client (RFC 7523)."""
        settings = self._settings
        now = int(self._clock.now())
        algorithm = settings.signature_algorithm or "RS256"
        header = {"alg": algorithm, "typ": "JWT", "kid": settings.client_certificate_key_id}
        claims = {
            **settings.claims,
            "iss": settings.iss or settings.client_id,
            "sub": settings.client_id,
            "aud": settings.audience or settings.token_url,
            "iat": now,
            "exp": now + _CLAIMED_SECONDS,
        }
        text = b".".join(urlsafe_b64encode(orjson.dumps(part)).rstrip(b"=") for part in (header, claims))
        try:
            key = serialization.load_pem_private_key(self._key().encode(), None)
        except ValueError as error:
            raise RequestError(f"oauth2 client_certificate_key: {error}") from error
        digest = {"RS256": hashes.SHA256(), "RS384": hashes.SHA384(), "RS512": hashes.SHA512()}[algorithm]
        signature = cast("rsa.RSAPrivateKey", key).sign(text, padding.PKCS1v15(), digest)
        return b".".join((text, urlsafe_b64encode(signature).rstrip(b"="))).decode()
