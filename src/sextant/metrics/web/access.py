"""Enforces ``--web.config.file`` in front of every path."""

import asyncio
import base64
import hashlib
import logging
from collections.abc import Sequence
from pathlib import Path

import bcrypt
from cryptography import x509

from sextant.foundation.clock import Clock
from sextant.metrics.config.web import read_web_config
from sextant.metrics.web.router import Handler
from sextant.prometheus.config.fields import SettingsError
from sextant.wire.http.dispatch import plain
from sextant.wire.http.messages import Reply, Request, TLSIdentity

logger = logging.getLogger(__name__)


class Access:
    """Users and headers follow the file as it changes; while it is invalid, nobody is served."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.config, self.tls = read_web_config(path)
        self._text = b""
        self._verified: set[bytes] = set()
        self._hashing = asyncio.Lock()
        self._refilled_at = -float("inf")

    async def guard(self, handler: Handler, clock: Clock, request: Request) -> Reply:
        try:
            self._refresh()
        except (OSError, SettingsError) as error:
            logger.error("unable to read the web configuration: %s", error)  # noqa: TRY400 - the file is the reason
            return plain(500, "Internal Server Error")
        if not self._take_token(clock.monotonic()):
            return plain(429, "Too Many Requests")
        tls = self.config.tls_server_config
        if tls and tls.client_allowed_sans and not _has_name(request.peer.identity, tls.client_allowed_sans):
            return plain(403, "could not find allowed SANs in client cert")
        if self.config.basic_auth_users and not await self._is_user(request.headers.get("authorization")):
            return plain(401, "Unauthorized", [("www-authenticate", "Basic")])
        reply = await handler(request)
        reply.headers.extend((name.lower(), value) for name, value in self.config.http_server_config.headers.items())
        return reply

    def _refresh(self) -> None:
        text = self._path.read_bytes()
        if text != self._text:
            self.config, self._text = read_web_config(self._path)[0], text
            self._verified.clear()

    def _take_token(self, now: float) -> bool:
        limit = self.config.rate_limit
        interval, debt = float(limit.interval), max(self._refilled_at - now, 0.0)
        if interval and debt > (limit.burst - 1) * interval:
            return False
        self._refilled_at = now + debt + interval
        return True

    async def _is_user(self, header: str) -> bool:
        scheme, _, encoded = header.partition(" ")
        try:
            name, _, password = base64.b64decode(encoded, validate=True).partition(b":")
            user = name.decode()
        except ValueError:
            return False
        if scheme.lower() != "basic":
            return False
        users, password = self.config.basic_auth_users, password[:72]  # bcrypt looks no further
        # An unknown user costs as much as a known one, so that timing tells no names.
        hashed = users.get(user, next(iter(users.values()))).encode()
        key = hashlib.sha256(name + b":" + hashed + password).digest()
        if key in self._verified:
            return True
        async with self._hashing:
            is_right = await asyncio.to_thread(bcrypt.checkpw, password, hashed) and user in users
        if is_right:
            self._verified.add(key)
        return is_right


def _has_name(identity: TLSIdentity | None, allowed: Sequence[str]) -> bool:
    extensions = x509.load_der_x509_certificate(identity.der).extensions if identity else ()
    lists = (extension.value for extension in extensions if isinstance(extension.value, x509.SubjectAlternativeName))
    return any(str(name.value) in allowed for names in lists for name in names)
