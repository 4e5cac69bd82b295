"""Registry authentication: ``WWW-Authenticate`` challenges, token servers and token caching.

Upstream counterpart: containerd's ``core/remotes/docker/authorizer.go`` and ``auth``.
"""

import asyncio
import base64
import logging
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

import orjson

from sextant import __version__
from sextant._shared.foundation.clock import Clock
from sextant._shared.images.errors import LOGIN_SENT, ImageError, PermissionDeniedError, with_login_source
from sextant._shared.images.remote.http import RegistryHttp, RegistryReply
from sextant._shared.images.remote.retries import (
    OVERLOADED,
    REDIRECTED,
    RegistryStatusError,
    Retries,
    printable,
    read_reason,
)
from sextant._shared.wire.http.basic_auth import basic_header

BEARER, BASIC = "bearer", "basic"
MAX_TOKEN_BYTES = 1 << 20
USER_AGENT = f"sextant/{__version__}"
_TOKEN_SLACK_SECONDS = 5.0
_DEFAULT_SECONDS = 60.0
_REDIRECTS = 10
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
    source: str = field(default="", compare=False)
    """The file, credential helper or Secret that they are from, for messages."""

    @classmethod
    def from_cri(cls, auth: dict[str, Any]) -> Credentials:
        username, password = str(auth.get("username") or ""), str(auth.get("password") or "")
        if auth.get("auth"):
            decoded = base64.b64decode(f"{auth['auth']}==").decode(errors="replace").rstrip("\0")  # padding is optional
            username, _, password = decoded.partition(":")
        return cls(username, password, str(auth.get("identityToken") or ""), str(auth.get("registryToken") or ""))

    def to_cri(self) -> dict[str, str]:
        """Return the CRI AuthConfig of these credentials; empty for anonymous access."""
        auth = {"username": self.username, "password": self.password}
        auth |= {"identityToken": self.identity_token, "registryToken": self.registry_token}
        return {name: value for name, value in auth.items() if value}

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


def merge_scopes(scopes: Iterable[str]) -> list[str]:
    """Return token scopes with one for each resource, which has all the actions that were asked for on it."""
    actions: dict[str, set[str]] = {}
    for scope in filter(None, scopes):
        resource, colon, names = scope.rpartition(":")
        actions.setdefault(resource if colon else scope, set()).update(names.split(",") if colon else ())
    return [f"{resource}:{','.join(sorted(names))}" if names else resource for resource, names in actions.items()]


class Authorizer:
    """Obtains and caches the tokens of one host. ``is_tls`` says whether that host uses TLS.

    ``header`` is sent to its token server. A host that ``is_redirect_target`` has its own names for repositories, so
    the scope of its challenge is all that is asked for.
    """

    def __init__(
        self,
        credentials: Credentials,
        http: RegistryHttp,
        clock: Clock,
        *,
        is_tls: bool,
        header: Sequence[tuple[str, str]] = (),
        is_redirect_target: bool = False,
    ) -> None:
        self._credentials = credentials
        self._http = http
        self._clock = clock
        self._is_tls = is_tls
        self._header = header
        self._is_redirect_target = is_redirect_target
        self._known: dict[str, tuple[float, str]] = {}
        self._challenges: dict[str, list[str]] = {}
        self._lock = asyncio.Lock()
        self._has_sent_login = bool(credentials.registry_token)

    @property
    def login_note(self) -> str:
        """The end of a refusal's text: that a login was sent and from where, or "". A user name may be a secret."""
        return with_login_source(f" ({LOGIN_SENT})", self._credentials.source) if self._has_sent_login else ""

    async def authorization(self, scope: str) -> str:
        """Like ``header``, but an expired token is renewed first, so that no upload is sent in vain."""
        if scope in self._challenges and not self.header(scope):
            await self.answer(self._challenges[scope], scope, "")
        return self.header(scope)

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
            UnavailableError: the token server fails.

        """
        async with self._lock:
            if self.header(scope) not in ("", refused):
                return  # another request of this pull has just had the same answer
            self._known.pop(scope, None)
            self._challenges[scope] = list(fields)
            challenges = parse_challenges(self._challenges[scope])
            for challenge in challenges:
                if challenge.scheme == BEARER:
                    try:
                        self._known[scope] = await self._fetch(challenge.parameters, scope)
                    except ValueError as problem:
                        raise PermissionDeniedError(f"authorization failed: token server's URL: {problem}") from problem
                    return
                if challenge.scheme == BASIC:
                    if not self._credentials.basic:
                        raise PermissionDeniedError("authorization failed: no basic auth credentials")
                    self._known[scope] = (float("inf"), self._credentials.basic)
                    self._has_sent_login = True
                    return
        offered = ", ".join(challenge.scheme for challenge in challenges) or "nothing"
        raise PermissionDeniedError(f"authorization failed: the registry asks for {offered} (known: bearer, basic)")

    async def _fetch(self, parameters: dict[str, str], scope: str) -> tuple[float, str]:
        realm = urlsplit(parameters.get("realm", ""))
        named = parameters.get("scope", "").split()
        scopes = merge_scopes(named if named and self._is_redirect_target else [*named, scope])
        credentials, reply = self._credentials, None
        if refresh_token := credentials.identity_token or ("" if credentials.username else credentials.password):
            form = {"grant_type": "refresh_token", "refresh_token": refresh_token}
            form |= {"service": parameters.get("service", ""), "client_id": "sextant", "scope": " ".join(scopes)}
            reply = await self._ask(realm.geturl(), urlencode(form).encode())
            if reply.status in _OTHER_WAY and credentials.username and credentials.password:
                await reply.close()
                reply = None
        if reply is None:
            query = [*parse_qsl(realm.query, keep_blank_values=True), *(("scope", scope) for scope in scopes)]
            query += [("service", parameters["service"])] if parameters.get("service") else []
            reply = await self._ask(realm._replace(query=urlencode(query)).geturl(), b"")
        token, seconds = await _read_token(reply, realm.netloc)
        return self._clock.monotonic() + max(seconds - _TOKEN_SLACK_SECONDS, seconds / 2), f"Bearer {token}"

    async def _ask(self, url: str, form: bytes) -> RegistryReply:
        """Request a token, by POST if there is a ``form``, and retry while the token server is overloaded."""
        retries = Retries(self._clock)
        while (reply := await self._follow(url, form)).status in OVERLOADED:
            reason, retry_after = await read_reason(reply), reply.headers.get("retry-after")
            if not await retries.wait(retry_after):
                raise RegistryStatusError(
                    _refusal(urlsplit(url).netloc, reply.status, reason), reply.status, retry_after
                )
        return reply

    async def _follow(self, url: str, form: bytes) -> RegistryReply:
        """Send a token request. The login does not follow a redirect to another server."""
        own = [("content-type", "application/x-www-form-urlencoded; charset=utf-8")] if form else []
        own += [("authorization", self._credentials.basic)] if self._credentials.basic and not form else []
        first = urlsplit(url)
        for _ in range(_REDIRECTS):
            parts = urlsplit(url)
            if parts.scheme != "https" and (self._is_tls or parts.scheme != "http"):
                address = printable(url.partition("?")[0])
                raise PermissionDeniedError(f"authorization failed: token server {address!r} without TLS")
            is_first = (parts.scheme, parts.netloc) == (first.scheme, first.netloc)
            if form and not is_first:
                raise PermissionDeniedError(
                    f"authorization failed: token server {first.netloc} redirects the login to {parts.netloc}"
                )
            headers = request_headers(self._header, own) if is_first else request_headers((), ())
            self._has_sent_login |= bool(own)
            reply = await self._http.send("POST" if form else "GET", url, headers, form)
            if reply.status not in REDIRECTED:
                return reply
            await reply.close()
            url = urljoin(url, reply.headers.get("location"))
        raise PermissionDeniedError(
            f"authorization failed: token server {first.netloc} redirects more than {_REDIRECTS} times"
        )


def request_headers(configured: Sequence[tuple[str, str]], own: Sequence[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return a request's ``own`` headers, then the ``configured`` and the default ones that it does not set itself."""
    headers = list(own)
    for further in (configured, [("user-agent", USER_AGENT), ("accept-encoding", "identity")]):
        names = {name.lower() for name, _ in headers}
        headers += [(name, value) for name, value in further if name.lower() not in names]
    return headers


async def _read_token(reply: RegistryReply, server: str) -> tuple[str, float]:
    """Read and close a token server's response, and return the token with its lifetime in seconds."""
    if reply.status >= 300:
        raise PermissionDeniedError(f"authorization failed: {_refusal(server, reply.status, await read_reason(reply))}")
    try:
        document = orjson.loads(await read_all(reply, MAX_TOKEN_BYTES))
    except orjson.JSONDecodeError as problem:
        raise PermissionDeniedError(
            f"authorization failed: the answer of token server {server}: {problem}"
        ) from problem
    finally:
        await reply.close()
    token = (document.get("token") or document.get("access_token")) if isinstance(document, dict) else None
    if not token or not isinstance(token, str):
        raise PermissionDeniedError(f"authorization failed: token server {server} gave no token")
    seconds = document.get("expires_in")
    return token, seconds if isinstance(seconds, int | float) and seconds > 0 else _DEFAULT_SECONDS


def _refusal(server: str, status: int, reason: str) -> str:
    return f"token server {server} answered {status}: {reason or 'no reason given'}"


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
