"""One-time sign-in codes, and the sessions that they open. Both are kept in memory only.

A session has two secrets. Browsers send cookies to every port of a host, so any program that serves on loopback can
see the cookie. The token is kept in the storage of the console's origin and sent as a header, which also stops CSRF.
"""

import asyncio
import hashlib
import hmac
import secrets
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.debug_container import Toolbox
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.stored_telemetry import search
from sextant._tools.console.web.findings import Diagnoses

LINK_SECONDS: Final = 300
SESSION_SECONDS: Final = 12 * 3600
MAX_SESSIONS: Final = 64
"""The limit of sessions, and that of unused links. Beyond it, the oldest ends."""
_REVIEW_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class LogAccess:
    """The namespaces in which a user may ``get pods/log`` (None for all), and whether the cluster stores logs."""

    namespaces: list[str] | None
    stored: bool
    created: dict[str, int] = field(default_factory=dict, hash=False)
    """When each of the namespaces was created, in Unix seconds."""


@dataclass(slots=True)
class Session:
    """A user's connection to the API server. ``expires`` is the Unix time at which it, or its unused link, ends."""

    client: RestClient
    user: str
    namespace: str
    server: str
    expires: float
    token: str = field(default_factory=secrets.token_urlsafe, repr=False)
    _reviews: dict[tuple[str, str, str], tuple[float, bool]] = field(default_factory=dict)
    diagnoses: Diagnoses = field(default_factory=Diagnoses, repr=False, compare=False)
    toolbox: Toolbox | None = None
    """The image for debug containers that ``sextant console`` has given the local node."""
    _log_access: tuple[float, LogAccess | None] = (0.0, None)
    actions: set[asyncio.Task[None]] = field(default_factory=set, repr=False, compare=False)
    """The actions on services that are under way. They outlive their requests, but not the session."""

    async def close(self) -> None:
        for action in self.actions:
            action.cancel()
        await asyncio.gather(*self.actions, return_exceptions=True)
        await self.client.close()

    async def log_access(self) -> LogAccess | None:
        """Return what the cluster says the user may see of its telemetry; None if nothing, or if it does not say.

        The answer is cached for ten seconds.
        """
        now = self.client.clock.monotonic()
        if self._log_access[0] <= now:
            access = None
            with suppress_status(403, 404):
                answer = await search(self.client, "access")
                if "stored" in answer:
                    access = LogAccess(answer["namespaces"], answer["stored"], answer.get("created", {}))
            self._log_access = (now + _REVIEW_SECONDS, access)
        return self._log_access[1]

    async def may(self, verb: str, resource: str, namespace: str = "") -> bool:
        """Whether the user has a right on ``PLURAL[.GROUP][/SUBRESOURCE]``, by default in all namespaces.

        The answer is cached for ten seconds.
        """
        now, known = self.client.clock.monotonic(), self._reviews.get((verb, resource, namespace))
        if known is None or known[0] <= now:
            name, _, subresource = resource.partition("/")
            plural, _, group = name.partition(".")
            target = {"group": group, "resource": plural, "subresource": subresource, "namespace": namespace}
            spec = {"resourceAttributes": {"verb": verb, **target}}
            status = await _review(self.client, "authorization", "SelfSubjectAccessReview", {"spec": spec})
            known = self._reviews[verb, resource, namespace] = (now + _REVIEW_SECONDS, status.get("allowed") is True)
        return known[1]


class Sessions:
    """The unused sign-in codes and the open sessions of one console, by the digests of their secrets."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._invited: dict[bytes, Session] = {}
        self._open: dict[bytes, Session] = {}

    async def invite(self, config: ClientConfig, toolbox: Toolbox | None = None) -> str:
        """Return a code that opens one session with the credentials of ``config``.

        Raises:
            StatusError: the API server rejects the credentials.
            TransportError: it cannot be reached.

        """
        client = connect(config, user_agent="sextant-console", clock=self._clock)
        try:
            user = await _user_name(client)
        except BaseException:
            await client.close()
            raise
        session = Session(
            client, user, config.namespace, config.server, self._clock.now() + LINK_SECONDS, toolbox=toolbox
        )
        return await self._keep(self._invited, session)

    async def sign_in(self, code: str) -> tuple[str, Session] | None:
        """Use up a code. Return the new session's cookie and the session, or None if the code is not valid."""
        await self.end_expired()
        session = self._invited.pop(_digest(code), None)
        if session is None:
            return None
        session.expires = self._clock.now() + SESSION_SECONDS
        return await self._keep(self._open, session), session

    def find(self, cookie: str, token: str) -> Session | None:
        session = self._open.get(_digest(cookie))
        if session is None or session.expires <= self._clock.now():
            return None
        return session if hmac.compare_digest(_digest(token), _digest(session.token)) else None

    async def sign_out(self, cookie: str) -> None:
        """End a session, including its watches and terminals."""
        await _end(self._open, _digest(cookie))

    async def end_expired(self) -> None:
        for table in (self._invited, self._open):
            for key in [key for key, session in table.items() if session.expires <= self._clock.now()]:
                await _end(table, key)

    async def close(self) -> None:
        for table in (self._invited, self._open):
            for key in list(table):
                await _end(table, key)

    async def _keep(self, table: dict[bytes, Session], session: Session) -> str:
        secret = secrets.token_urlsafe()
        table[_digest(secret)] = session
        if len(table) > MAX_SESSIONS:
            await _end(table, next(iter(table)))
        return secret


async def _end(table: dict[bytes, Session], key: bytes) -> None:
    if session := table.pop(key, None):
        await session.close()


def _digest(secret: str) -> bytes:
    return hashlib.sha256(secret.encode(errors="replace")).digest()


async def _review(client: RestClient, group: str, kind: str, body: JSONObject) -> JSONObject:
    version = f"{group}.k8s.io/v1"
    answer = await client.call(
        "POST", f"/apis/{version}/{kind.lower()}s", (), {"apiVersion": version, "kind": kind} | body
    )
    return answer.get("status") or {}


async def _user_name(client: RestClient) -> str:
    try:
        status = await _review(client, "authentication", "SelfSubjectReview", {})
    except StatusError as error:
        if error.code != 404:
            raise
        return ""  # Kubernetes before 1.28
    return str(status.get("userInfo", {}).get("username", ""))
