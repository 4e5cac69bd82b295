"""Bearer token authentication: receivers check the token in a request header, and exporters send it."""

import hmac
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.credentials_file import WatchedFile
from sextant._shared.foundation.path_access import ReadPath
from sextant._shared.wire.http.messages import Headers
from sextant._systems.collector.component import Config, Secret, Settings
from sextant._systems.collector.interfaces import UnauthenticatedError


class BearerTokenConfig(Config, frozen=True):
    """The token, or a file with one valid token per line."""

    header: str = "Authorization"
    scheme: str = "Bearer"
    token: Secret = Secret("")
    tokens: list[Secret] = msgspec.field(default_factory=list)
    filename: ReadPath[str] = ""

    def __post_init__(self) -> None:
        if not self.token and not self.tokens and not self.filename:
            raise ValueError("no bearer token provided")
        if self.token and self.tokens:
            raise ValueError("either tokens or token should be provided, not both")


class BearerToken:
    """The bearer token authenticator. Clients send the first token, and servers accept any of them."""

    def __init__(self, config: BearerTokenConfig, settings: Settings) -> None:
        self._logger = settings.logger
        self._header = config.header.lower()
        self._scheme = f"{config.scheme} " if config.scheme else ""
        self._file = WatchedFile(config.filename, "\n".join(map(str, config.tokens or [config.token])))

    async def start(self, host: Host) -> None:
        """Read the file once, so that a missing file is reported at startup."""
        del host
        if not self._tokens():
            self._logger.warning("there is no token: no request can be authenticated until there is one")

    async def stop(self) -> None:
        """Do nothing."""

    async def authenticate(self, headers: Headers) -> Mapping[str, Any]:
        given = headers.get(self._header)
        if not given:
            raise UnauthenticatedError(f"missing or empty authorization header: {self._header}")
        expected = [f"{self._scheme}{token}".encode() for token in self._tokens()]
        # every one is compared, whichever is right
        if sum(hmac.compare_digest(given.encode(), token) for token in expected) == 0:
            raise UnauthenticatedError("provided authorization does not match expected scheme or token")
        return {"raw": given}

    async def credentials(self) -> Sequence[tuple[str, str]]:
        return [(self._header, f"{self._scheme}{next(iter(self._tokens()), '')}")]

    def _tokens(self) -> list[str]:
        """Return the current tokens. A blank line is none: it would admit the bare scheme."""
        return [token for line in self._file.read().split("\n") if (token := line.strip())]
