"""HTTP middleware that enforces the web configuration (``--web.config.file``) on every request."""

import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.token_bucket import TokenBucket
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.wire.http.basic_auth import parse_basic_header
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.messages import Reply, Request, TLSIdentity
from sextant._shared.wire.http.passwords import PasswordVerifier
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.prometheus.config.web import read_web_config
from sextant._systems.prometheus.web.router import Handler

if TYPE_CHECKING:
    from cryptography import x509
else:
    x509 = DeferredModule("cryptography.x509")

logger = logging.getLogger("sextant.metrics.web.access")


class Access:
    """Middleware that applies the web configuration's basic authentication and response headers.

    The file is reloaded when it changes. While it is invalid, all requests fail. A listener with the settings
    ``tls`` follows it with each new connection, but cannot turn TLS on or off.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self.config, self._last_tls = read_web_config(path)
        self.tls = replace(self._last_tls, latest=self._latest_tls) if self._last_tls else None
        self._text = b""
        self._verifier = PasswordVerifier()
        self._bucket: TokenBucket | None = None

    async def guard(self, handler: Handler, clock: Clock, request: Request) -> Reply:
        try:
            self._refresh()
        except (OSError, SettingsError) as error:
            logger.error("unable to read the web configuration: %s", error)  # noqa: TRY400 - the file is the reason
            return plain(500, "Internal Server Error")
        if not self._take_token(clock.monotonic()):
            return plain(429, "Too Many Requests")
        tls = self.config.tls_server_config
        if self._last_tls and self._last_tls.requires_client_cert and request.peer.identity is None:
            return plain(403, "a client certificate is now required", [("connection", "close")])
        if tls and tls.client_allowed_sans and not _has_name(request.peer.identity, tls.client_allowed_sans):
            return plain(403, "could not find allowed SANs in client cert")
        if self.config.basic_auth_users and not await self._is_user(request.headers.get("authorization")):
            return plain(401, "Unauthorized", [("www-authenticate", "Basic")])
        reply = await handler(request)
        reply.headers.extend((name.lower(), value) for name, value in self.config.http_server_config.headers.items())
        return reply

    def _latest_tls(self) -> ServerTLS:
        assert self.tls is not None
        with suppress(OSError, SettingsError):  # ``guard`` reports it, and fails the connection's requests
            self._refresh()
        return self._last_tls or self.tls

    def _refresh(self) -> None:
        text = self._path.read_bytes()
        if text == self._text:
            return
        config, tls = read_web_config(self._path)
        if self.tls is None and tls is not None and tls.requires_client_cert:
            raise SettingsError(f"{self._path}: restart the server to check client certificates as the file demands")
        if (tls is None) != (self.tls is None) and tls != self._last_tls:
            logger.warning("%s: restart the server to turn TLS on or off", self._path)
        self.config, self._last_tls, self._text, self._bucket = config, tls, text, None

    def _take_token(self, now: float) -> bool:
        limit = self.config.rate_limit
        if not limit.interval:
            return True
        self._bucket = self._bucket or TokenBucket(limit.burst, 1 / float(limit.interval), now)
        return self._bucket.take(now)

    async def _is_user(self, header: str) -> bool:
        try:
            name, password = parse_basic_header(header)
            user = name.decode()
        except ValueError:
            return False
        return await self._verifier.verify(self.config.basic_auth_users, user, password)


def _has_name(identity: TLSIdentity | None, allowed: Sequence[str]) -> bool:
    extensions = x509.load_der_x509_certificate(identity.der).extensions if identity else ()
    lists = (extension.value for extension in extensions if isinstance(extension.value, x509.SubjectAlternativeName))
    return any(str(name.value) in allowed for names in lists for name in names)
