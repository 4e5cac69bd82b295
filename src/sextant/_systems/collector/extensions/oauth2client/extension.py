"""The client credentials grant of RFC 6749."""

import math
from collections.abc import Sequence
from typing import Literal
from urllib.parse import urlsplit

import msgspec

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.credentials_file import WatchedFile
from sextant._shared.foundation.path_access import ReadPath
from sextant._shared.wire.http.oauth2 import Token, TokenCache, TokenError, client_credentials_grant
from sextant._systems.collector.component import Config, Duration, RefusedError, Secret, Settings
from sextant._systems.collector.net.config import ClientTLSConfig, HTTPClientConfig
from sextant._systems.collector.net.http_client import PostClient


class OAuth2Config(Config, frozen=True):
    """The OAuth2 client credentials and token URL."""

    token_url: str = ""
    client_id: str = ""
    client_id_file: ReadPath[str] = ""
    client_secret: Secret = Secret("")
    client_secret_file: ReadPath[str] = ""
    grant_type: Literal["client_credentials"] = "client_credentials"
    scopes: list[str] = msgspec.field(default_factory=list)
    endpoint_params: dict[str, list[Secret]] = msgspec.field(default_factory=dict)
    tls: ClientTLSConfig = ClientTLSConfig()
    timeout: Duration = Duration(0)
    expiry_buffer: Duration = Duration(300)

    def __post_init__(self) -> None:
        for key in ("client_id", "client_secret"):
            if not getattr(self, key) and not getattr(self, f"{key}_file"):
                raise ValueError(f"'{key}' or '{key}_file' must be specified")
        if urlsplit(self.token_url).scheme not in ("http", "https"):
            raise ValueError(f'token_url must be a valid URL, found "{self.token_url}"')


class _ClientRefusedError(TokenError):
    """The token endpoint does not accept the client's credentials."""


class OAuth2Client:
    """The OAuth2 client authenticator. Concurrent requests that need an access token share one."""

    def __init__(self, config: OAuth2Config, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._id = WatchedFile(config.client_id_file, config.client_id)
        self._secret = WatchedFile(config.client_secret_file, str(config.client_secret))
        self._poster: PostClient | None = None
        self._cache = TokenCache(self._fetch, settings.clock)

    async def start(self, host: Host) -> None:
        self._poster = PostClient(self._config.token_url, HTTPClientConfig(tls=self._config.tls), self._settings, host)

    async def stop(self) -> None:
        if self._poster is not None:
            await self._poster.close()

    async def credentials(self) -> Sequence[tuple[str, str]]:
        return [("authorization", f"Bearer {await self._cache.get()}")]

    async def _fetch(self) -> Token:
        assert self._poster is not None
        config = self._config
        form = {"scope": " ".join(config.scopes) or [], **config.endpoint_params}
        try:
            async with timeout(self._settings.clock, config.timeout or None):
                token = await client_credentials_grant(
                    self._post, form, self._id.read(), self._secret.read(), refusal=_ClientRefusedError
                )
        except TokenError as error:
            raise RefusedError(
                f"failed to get security token from token endpoint {self._poster.url}: {error}"
            ) from error
        lifetime = token.lifetime or math.inf
        return Token(token.value, max(lifetime - config.expiry_buffer, lifetime / 2))

    async def _post(self, headers: list[tuple[str, str]], body: bytes) -> bytes:
        assert self._poster is not None
        reply = await self._poster.post(headers, body)
        if not 200 <= reply.status <= 299:
            kind = _ClientRefusedError if reply.status in (400, 401, 403) else TokenError
            raise kind(f"status {reply.status}: {reply.body[:200].decode(errors='replace')}")
        return reply.body
