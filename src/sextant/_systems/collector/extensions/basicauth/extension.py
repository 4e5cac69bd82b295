"""HTTP basic authentication: servers check an htpasswd file, and clients send one user name and password."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.files.credentials_file import WatchedFile
from sextant._shared.foundation.path_access import ReadPath
from sextant._shared.wire.http.basic_auth import basic_header, parse_basic_header
from sextant._shared.wire.http.htpasswd import is_right, is_unsupported, read_entries
from sextant._shared.wire.http.messages import Headers
from sextant._shared.wire.http.passwords import PasswordVerifier
from sextant._systems.collector.component import Config, Secret, Settings
from sextant._systems.collector.interfaces import UnauthenticatedError


class HtpasswdConfig(Config, frozen=True):
    """The allowed users: an htpasswd file, inline entries, or both. Inline entries take precedence."""

    file: ReadPath[str] = ""
    inline: Secret = Secret("")


class ClientAuthConfig(Config, frozen=True):
    """The client's user name and password. Files are reread when they change."""

    username: str = ""
    username_file: ReadPath[str] = ""
    password: Secret = Secret("")
    password_file: ReadPath[str] = ""


class BasicAuthConfig(Config, frozen=True):
    """Configuration of ``basicauth``: either the server or the client side."""

    htpasswd: HtpasswdConfig | None = None
    client_auth: ClientAuthConfig | None = None

    def __post_init__(self) -> None:
        if self.htpasswd is not None and self.client_auth is not None:
            raise ValueError("only one of `htpasswd` or `client_auth` can be specified")
        if self.htpasswd is None and self.client_auth is None:
            raise ValueError("no credential source provided")


class BasicAuthServer:
    """The basic auth server authenticator. Valid credentials are cached as a digest, because bcrypt is slow."""

    def __init__(self, config: HtpasswdConfig) -> None:
        self._config = config
        self._entries: dict[str, str] = {}
        self._verifier = PasswordVerifier(lambda password, hashed: is_right(password.decode(), hashed))

    async def start(self, host: Host) -> None:
        text = await asyncio.to_thread(Path(self._config.file).read_text) if self._config.file else ""
        self._entries = read_entries([*text.splitlines(), *self._config.inline.splitlines()])
        for name, kept in self._entries.items():
            if is_unsupported(kept):
                host.logger.warning("the user %r cannot log in: the password's hash is not supported; use bcrypt", name)

    async def stop(self) -> None:
        """Do nothing."""

    async def authenticate(self, headers: Headers) -> Mapping[str, Any]:
        given = headers.get("authorization")
        if not given:
            raise UnauthenticatedError("no basic auth provided")
        try:
            name, password = (part.decode() for part in parse_basic_header(given))
        except UnicodeDecodeError:
            raise UnauthenticatedError("invalid authorization header") from None
        except ValueError as error:
            raise UnauthenticatedError(str(error)) from None
        if not await self._verifier.verify(self._entries, name, password.encode()):
            raise UnauthenticatedError("invalid credentials")
        return {"username": name}


class BasicAuthClient:
    """The basic auth client authenticator."""

    def __init__(self, config: ClientAuthConfig) -> None:
        self._name = WatchedFile(config.username_file, config.username)
        self._password = WatchedFile(config.password_file, str(config.password))

    async def start(self, host: Host) -> None:
        """Read the files once, so that a missing file is reported at startup."""
        del host
        self._name.read()
        self._password.read()

    async def stop(self) -> None:
        """Do nothing."""

    async def credentials(self) -> Sequence[tuple[str, str]]:
        return [("authorization", basic_header(self._name.read(), self._password.read()))]


def build(config: BasicAuthConfig, settings: Settings) -> BasicAuthServer | BasicAuthClient:
    del settings
    if config.htpasswd is not None:
        return BasicAuthServer(config.htpasswd)
    return BasicAuthClient(config.client_auth or ClientAuthConfig())
