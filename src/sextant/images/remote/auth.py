"""Registry authentication: ``WWW-Authenticate`` challenges, token servers and token caching.

Upstream counterpart: containerd's ``core/remotes/docker/authorizer.go`` and ``auth``.
"""

import asyncio
import base64
import logging
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

import orjson

from sextant.foundation.clock import Clock
from sextant.images.errors import ImageError, PermissionDeniedError
from sextant.images.remote.http import RegistryHttp, RegistryReply
from sextant.wire.http.basic_auth import basic_header

BEARER, BASIC = "bearer", "basic"
MAX_TOKEN_BYTES = 1 << 20
_TOKEN_SLACK_SECONDS = 5.0
_DEFAULT_SECONDS = 60.0
_ATTEMPTS = 4
_RETRIED = frozenset({408, 429, 500, 502, 503, 504})
# registries whose token server knows only one of the two ways
_OTHER_WAY = frozenset({400, 401, 404, 405})
_PART = re.compile(r'([\w!#$%&\'*+.^`|~-]+)(\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,"]*)))?')

logger = logging.getLogger("sextant.images.remote")


@dataclass(frozen=True, slots=True)
class Credentials:
    """Registry credentials; all empty for anonymous access."""

    username: str = ""
    password: str = field(default="", repr=False)
    identity_token: str = field(default="", repr=False)
    registry_token: str = field(default="", repr=False)

    @classmethod
    def from_cri(cls, auth: dict[str, Any]) -> "Credentials":
        username, password = str(auth.get("username") or ""), str(auth.get("password") or "")
        if auth.get("auth"):
            decoded = base64.b64decode(str(auth["auth"])).decode(errors="replace").rstrip("\0")
            username, _, password = decoded.partition(":")
        return cls(username, password, str(auth.get("identityToken") or ""), str(auth.get("registryToken") or ""))

    @property
    def basic(self) -> str:
        if not self.username:
            return ""
        return basic_header(self.username, self.password)


@dataclass(frozen=True, slots=True)
class Challenge:
    """A ``WWW-Authenticate`` challenge."""

    scheme: str
    parameters: dict[str, str]


def parse_challenges(fields: Iterable[str]) -> list[Challenge]:
    """Parse all challenges in the ``WWW-Authenticate`` headers, bearer challenges first."""
    found: list[Challenge] = []
    for text in fields:
        for name, value, quoted, plain in _PART.findall(text):
            if not value:
                found.append(Challenge(name.lower(), {}))
            elif found:
                found[-1].parameters[name.lower()] = re.sub(r"\\(.)", r"\1", quoted) or plain
    return sorted(found, key=lambda one: one.scheme != BEARER)


class Authorizer:
    """Obtains and caches tokens for one pull from one host. ``is_tls`` says whether that host uses TLS."""

    def __init__(self, credentials: Credentials, http: RegistryHttp, clock: Clock, *, is_tls: bool) -> None:
        self._credentials = credentials
        self._http = http
        self._clock = clock
        self._is_tls = is_tls
        self._known: dict[str, tuple[float, str]] = {}
        self._lock = asyncio.Lock()

    def header(self, scope: str) -> str:
        """Return the ``Authorization`` header for ``scope``, or "" before the first challenge."""
        if self._credentials.registry_token:
            return f"Bearer {self._credentials.registry_token}"
        expires, value = self._known.get(scope, (0.0, ""))
        return value if expires > self._clock.monotonic() else ""

    async def answer(self, fields: Iterable[str], scope: str, refused: str) -> None:
        """Obtain an authorization for ``scope`` in answer to the registry's ``WWW-Authenticate`` headers, ``fields``.

        ``refused`` is the ``Authorization`` header that the registry rejected.

        Raises:
            PermissionDeniedError: there are no other credentials to try.

        """
        async with self._lock:
            if self.header(scope) not in ("", refused):
                return  # another request of this pull has just had the same answer
            self._known.pop(scope, None)
            challenges = parse_challenges(fields)
            for challenge in challenges:
                if challenge.scheme == BEARER:
                    self._known[scope] = await self._fetch(challenge.parameters, scope)
                    return
                if challenge.scheme == BASIC:
                    if not self._credentials.basic:
                        raise PermissionDeniedError("authorization failed: no basic auth credentials")
                    self._known[scope] = (float("inf"), self._credentials.basic)
                    return
        offered = ", ".join(challenge.scheme for challenge in challenges) or "nothing"
        raise PermissionDeniedError(f"authorization failed: the registry asks for {offered} (known: bearer, basic)")

    async def _fetch(self, parameters: dict[str, str], scope: str) -> tuple[float, str]:
        realm = urlsplit(parameters.get("realm", ""))
        if realm.scheme not in ("http", "https") or (self._is_tls and realm.scheme != "https"):
            raise PermissionDeniedError(f"authorization failed: token server {realm.geturl()!r} without TLS")
        scopes = list(dict.fromkeys([*parameters.get("scope", "").split(), scope]))
        document: dict[str, Any] = {}
        if self._credentials.identity_token:
            form = {"grant_type": "refresh_token", "refresh_token": self._credentials.identity_token}
            form |= {"service": parameters.get("service", ""), "client_id": "sextant", "scope": " ".join(scopes)}
            status, document = await self._ask("POST", realm.geturl(), urlencode(form).encode())
            if status != 200 and not (status in _OTHER_WAY and self._credentials.basic):
                raise _refused(realm.netloc, status)
        if not document:
            query = [*parse_qsl(realm.query, keep_blank_values=True), *(("scope", scope) for scope in scopes)]
            query += [("service", parameters["service"])] if parameters.get("service") else []
            status, document = await self._ask("GET", realm._replace(query=urlencode(query)).geturl(), b"")
            if status != 200:
                raise _refused(realm.netloc, status)
        token = document.get("token") or document.get("access_token") or ""
        if not token:
            raise PermissionDeniedError(f"authorization failed: token server {realm.netloc} gave no token")
        seconds = float(document.get("expires_in") or _DEFAULT_SECONDS)
        return self._clock.monotonic() + max(seconds - _TOKEN_SLACK_SECONDS, seconds / 2), f"Bearer {token}"

    async def _ask(self, method: str, url: str, body: bytes) -> tuple[int, dict[str, Any]]:
        """Request a token and return the status and body, retrying while the token server is overloaded."""
        headers = [("user-agent", "sextant")]
        if body:
            headers.append(("content-type", "application/x-www-form-urlencoded; charset=utf-8"))
        elif self._credentials.basic:
            headers.append(("authorization", self._credentials.basic))
        for attempt in range(_ATTEMPTS):
            reply = await self._http.send(method, url, headers, body)
            try:
                data = await read_all(reply, MAX_TOKEN_BYTES)
            finally:
                await reply.close()
            if reply.status not in _RETRIED or attempt + 1 == _ATTEMPTS:
                break
            await self._clock.sleep(0.2 * 2**attempt)
        if reply.status != 200:
            return reply.status, {}
        try:
            document = orjson.loads(data)
        except orjson.JSONDecodeError as problem:
            raise PermissionDeniedError(f"authorization failed: the token server's answer: {problem}") from problem
        return 200, document if isinstance(document, dict) else {}


def _refused(server: str, status: int) -> PermissionDeniedError:
    return PermissionDeniedError(f"authorization failed: token server {server} answered {status}")


async def read_all(reply: RegistryReply, limit: int) -> bytes:
    """Read a registry response's whole body. It is an error if it exceeds ``limit`` bytes."""
    pieces: list[bytes] = []
    size = 0
    while piece := await reply.read():
        size += len(piece)
        if size > limit:
            raise ImageError(f"the registry's reply has more than {limit} bytes")
        pieces.append(piece)
    return b"".join(pieces)
