"""The client credentials grant of RFC 6749."""

import asyncio
import base64
import math
from collections.abc import Sequence
from typing import Final, Literal
from urllib.parse import quote_plus, urlencode, urlsplit

import msgspec

from sextant.foundation.clock import timeout
from sextant.foundation.component import Host
from sextant.telemetry.component import Config, Duration, RefusedError, Secret, Settings
from sextant.telemetry.extensions.credentials_file import WatchedFile
from sextant.telemetry.net.config import ClientTLSConfig, HTTPClientConfig
from sextant.telemetry.net.http_client import Poster

_HEADERS: Final = (("content-type", "application/x-www-form-urlencoded"), ("accept", "application/json"))


class OAuth2Config(Config, frozen=True):
    """Who asks whom for tokens."""

    token_url: str = ""
    client_id: str = ""
    client_id_file: str = ""
    client_secret: Secret = Secret("")
    client_secret_file: str = ""
    grant_type: Literal["client_credentials"] = "client_credentials"
    scopes: list[str] = msgspec.field(default_factory=list)
    endpoint_params: dict[str, list[str]] = msgspec.field(default_factory=dict)
    tls: ClientTLSConfig = ClientTLSConfig()
    timeout: Duration = Duration(0)
    expiry_buffer: Duration = Duration(300)

    def __post_init__(self) -> None:
        for key in ("client_id", "client_secret"):
            if not getattr(self, key) and not getattr(self, f"{key}_file"):
                raise ValueError(f"'{key}' or '{key}_file' must be specified")
        if urlsplit(self.token_url).scheme not in ("http", "https"):
            raise ValueError(f'token_url must be a valid URL, found "{self.token_url}"')


class _Token(msgspec.Struct):
    access_token: str
    expires_in: float | None = None


class OAuth2Client:
    """A ``ClientAuthenticator``; requests that need a token at the same time share one."""

    def __init__(self, config: OAuth2Config, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._id = WatchedFile(config.client_id_file, config.client_id)
        self._secret = WatchedFile(config.client_secret_file, str(config.client_secret))
        self._poster: Poster | None = None
        self._token = ""
        self._renew_at = -math.inf
        self._turn = asyncio.Lock()

    async def start(self, host: Host) -> None:
        self._poster = Poster(self._config.token_url, HTTPClientConfig(tls=self._config.tls), self._settings, host)

    async def stop(self) -> None:
        if self._poster is not None:
            await self._poster.close()

    async def credentials(self) -> Sequence[tuple[str, str]]:
        clock = self._settings.clock
        async with self._turn:
            if (now := clock.monotonic()) >= self._renew_at:
                async with timeout(clock, self._config.timeout or None):
                    token = await self._fetch()
                life = token.expires_in or math.inf
                self._token, self._renew_at = token.access_token, now + max(life - self._config.expiry_buffer, life / 2)
        return [("authorization", f"Bearer {self._token}")]

    async def _fetch(self) -> _Token:
        """Show the secret in a header, and in the form to servers that refuse that."""
        assert self._poster is not None
        config, id_, secret = self._config, self._id.read(), self._secret.read()
        form = {"grant_type": config.grant_type, "scope": " ".join(config.scopes) or [], **config.endpoint_params}
        basic = base64.b64encode(f"{quote_plus(id_)}:{quote_plus(secret)}".encode()).decode()
        reply = await self._poster.post(
            [*_HEADERS, ("authorization", f"Basic {basic}")], urlencode(form, doseq=True).encode()
        )
        if reply.status in (400, 401, 403):
            form |= {"client_id": id_, "client_secret": secret}
            reply = await self._poster.post(_HEADERS, urlencode(form, doseq=True).encode())
        failed = f"failed to get security token from token endpoint {self._poster.url}"
        if not 200 <= reply.status <= 299:
            raise RefusedError(f"{failed}: status {reply.status}: {reply.body[:200].decode(errors='replace')}")
        try:
            return msgspec.json.decode(reply.body, type=_Token, strict=False)
        except msgspec.DecodeError as error:
            raise RefusedError(f"{failed}: {error}") from error
