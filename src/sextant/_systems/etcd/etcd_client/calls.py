"""Request execution with endpoint failover, retries and auth tokens."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from sextant._shared.foundation.clock import Clock, call_later
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.wire.grpc import ClientCall, GrpcError, Status
from sextant._shared.wire.proto.codec import Fields, Message
from sextant._systems.etcd.errors import Reason
from sextant._systems.etcd.etcd_client.endpoints import Endpoint, Endpoints
from sextant._systems.etcd.etcd_client.errors import (
    ClientClosedError,
    UnknownOutcomeError,
    is_transient,
    is_unapplied,
    store_error,
    unavailable,
    wants_token,
)
from sextant._systems.etcd.etcd_client.failover import PROBE_SECONDS, Failover
from sextant._systems.etcd.etcd_client.tasks import Spawn
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

# asked of members that must be in touch with the others: else a cut-off one keeps a silent stream
REQUIRE_LEADER = ("hasleader", "true")
_AUTHENTICATE = "/etcdserverpb.Auth/Authenticate"
_EMPTY: Fields = {}


@dataclass(frozen=True, slots=True)
class Credentials:
    """The user name and password for a cluster with authentication enabled."""

    name: str
    password: str


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Request timeouts in seconds: per attempt, in total, and in total before any member has ever responded."""

    attempt_seconds: float
    total_seconds: float
    connect_seconds: float
    wait_seconds: float = 0.0
    """See ``EtcdOptions.wait_seconds``."""


class RetryingCaller:
    """Sends RPCs to the cluster, with failover, retries and authentication."""

    def __init__(
        self, endpoints: Endpoints, clock: Clock, credentials: Credentials | None, patience: Timeouts, spawn: Spawn
    ) -> None:
        self.endpoints = endpoints
        self._failover = Failover(endpoints, clock, spawn)
        self.clock = clock
        self.patience = patience
        self._credentials = credentials
        self._token: str | None = None
        """The auth token: None before the first login, empty if authentication is disabled."""
        self._logging_in = asyncio.Lock()
        self._is_closed = False
        self._spawn = spawn
        self._term = 0
        self.newest_revision = 0
        """The highest revision seen in any response."""

    async def call(
        self,
        method: str,
        messages: tuple[Message, Message],
        fields: Fields,
        *,
        is_read: bool,
        attempt_seconds: float | None = None,
    ) -> Fields:
        """Send a unary gRPC request, retrying until a member responds, and return the response's fields.

        ``method`` is the gRPC path, ``messages`` the request and response types, and ``fields`` the request. A request
        that may have been applied is resent only if ``is_read`` marks it as safe to repeat. ``attempt_seconds``
        overrides the timeout of one attempt.

        Raises:
            UnknownOutcomeError: a write was sent and its response was lost.
            UnavailableError: no member could be reached in time.
            StoreError: the server returned an error.

        """
        request, response = messages
        data = encoded(request, fields)
        started_at = self.clock.monotonic()
        backoff = Backoff(0.025, 0.5, jitter=0.5)
        tries = 0
        while True:
            member = await self._member()
            asked_at = self.clock.monotonic()
            try:
                if self._is_patient and not attempt_seconds:
                    remaining = started_at + self.patience.wait_seconds - asked_at
                    reply = await self._patient_attempt(member, method, data, max(remaining, PROBE_SECONDS))
                else:
                    reply = await self._attempt(member, method, data, attempt_seconds or self.patience.attempt_seconds)
            except GrpcError as error:
                self._consider(error, member, asked_at, is_read=is_read)
                tries += 1
                # at its least: a member that just failed is not asked again without a pause
                pause = backoff.next() if tries >= len(self.endpoints) else 0.0
                if self.clock.monotonic() + pause >= started_at + self._bound(tries):
                    raise unavailable(error, member.target) from error
                await self.clock.sleep(pause)
            else:
                self.endpoints.works(member)
                answer = response.decode(reply)
                header = answer.get("header", _EMPTY)
                self.newest_revision = max(self.newest_revision, header.get("revision", 0))
                self._term = header.get("raft_term", self._term)
                return answer

    def check_open(self) -> None:
        if self._is_closed:
            raise ClientClosedError

    def _bound(self, tries: int) -> float:
        """Return the total timeout, in seconds, of a request that has made ``tries`` attempts.

        It is short if every member has been tried and none has ever responded, since the endpoints are probably wrong.
        """
        if self._is_patient:
            return self.patience.wait_seconds
        if self.endpoints.has_answered or tries < len(self.endpoints):
            return self.patience.total_seconds
        return min(self.patience.connect_seconds, self.patience.total_seconds)

    @property
    def _is_patient(self) -> bool:
        return bool(self.patience.wait_seconds) and self.endpoints.has_answered

    async def _patient_attempt(self, member: Endpoint, method: str, data: bytes, seconds: float) -> bytes:
        """Wait up to ``seconds`` for a member's response, but check regularly whether it can still come."""
        if len(self.endpoints) == 1:
            return await self._attempt(member, method, data, seconds)
        term, is_waiting = self._term, True

        async def check() -> None:
            while is_waiting and not await self._failover.is_superseded(member, term):
                await self.clock.sleep(PROBE_SECONDS)
            if is_waiting:
                scope.reschedule(0)

        def start_checking() -> None:
            if not self._is_closed:
                self._spawn(check(), name="etcd slow request")

        timer = call_later(self.clock, self.patience.attempt_seconds - PROBE_SECONDS, start_checking)
        try:
            async with asyncio.timeout(None) as scope:
                return await self._attempt(member, method, data, seconds)
        except TimeoutError as error:
            raise GrpcError(Status.DEADLINE_EXCEEDED, "the member or its leader has failed") from error
        finally:
            is_waiting = False
            timer.cancel()

    async def _attempt(self, member: Endpoint, method: str, data: bytes, seconds: float) -> bytes:
        member.calls += 1
        try:
            for is_again in (False, True):
                metadata = await self._metadata(member)
                try:
                    return await member.channel.unary(method, data, timeout_seconds=seconds, metadata=metadata)
                except GrpcError as error:
                    if is_again or not self.wants_token(error):
                        raise
                    self._forget(metadata)
        finally:
            member.calls -= 1
        raise AssertionError("the second attempt returns or raises")

    async def _member(self) -> Endpoint:
        """Return the member to send the next request to."""
        self.check_open()
        if self._failover.is_searching:
            await self._failover.wait()
            self.check_open()
        return self.endpoints.current()

    def _consider(self, error: GrpcError, member: Endpoint, asked_at: float, *, is_read: bool) -> None:
        """Handle a failed attempt: raise unless the request may be retried.

        A transient ``error`` marks ``member``, which was asked at the time ``asked_at``, as failed. A request that may
        have been applied is retried only if ``is_read``.
        """
        if not is_transient(error):
            self.endpoints.has_answered = True
            raise store_error(error) from error
        if not self._is_closed:
            self._failover.failed(member, asked_at)
        if not is_read and not is_unapplied(error):
            raise UnknownOutcomeError(f"{member.target}: {error}") from error

    # who the client is

    @property
    def has_credentials(self) -> bool:
        return self._credentials is not None

    def wants_token(self, error: GrpcError) -> bool:
        """Whether the request failed because of its auth token, and the client has credentials to get a new one."""
        return self._credentials is not None and wants_token(error)

    async def _metadata(self, member: Endpoint) -> list[tuple[str, str]]:
        if self._credentials is None:
            return []
        if self._token is None:
            async with self._logging_in:
                if self._token is None:
                    self._token = await self._log_in(member, self._credentials)
        return [("token", self._token)] if self._token else []

    def _forget(self, metadata: list[tuple[str, str]]) -> None:
        """Drop the auth token in a rejected request's ``metadata``, unless another request has already replaced it."""
        refused = metadata[0][1] if metadata else ""
        if self._token == refused:
            self._token = None

    async def _log_in(self, member: Endpoint, credentials: Credentials) -> str:
        asked = {"name": credentials.name, "password": credentials.password}
        data = SCHEMA["AuthenticateRequest"].encode(asked)
        try:
            reply = await member.channel.unary(_AUTHENTICATE, data, timeout_seconds=self.patience.attempt_seconds)
        except GrpcError as error:
            if error.message == Reason.AUTH_NOT_ENABLED.text:
                return ""
            # nothing of the request itself has been sent
            raise GrpcError(error.code, error.message, is_unprocessed=True) from error
        return str(SCHEMA["AuthenticateResponse"].decode(reply).get("token", ""))

    @asynccontextmanager
    async def stream(self, method: str, *, requires_leader: bool = True) -> AsyncIterator[ClientCall]:
        """Open a streaming call on the current member. A failure in the block marks that member as failed.

        Raises:
            GrpcError: the call ended.
            ClientClosedError: the client is closed.

        """
        member = await self._member()
        asked_at = self.clock.monotonic()
        member.calls += 1
        metadata: list[tuple[str, str]] = []
        try:
            metadata = await self._metadata(member)
            headers = [*metadata, REQUIRE_LEADER] if requires_leader else metadata
            async with member.channel.stream(method, metadata=headers) as call:
                yield call
        except GrpcError as error:
            if self.wants_token(error):
                self._forget(metadata)
            if is_transient(error) and not self._is_closed:
                self._failover.failed(member, asked_at)
            raise
        finally:
            member.calls -= 1

    def refuse(self) -> None:
        """Mark the client as closed, so that all further requests are rejected."""
        self._is_closed = True
        self._failover.close()

    async def close(self) -> None:
        self.refuse()
        await self.endpoints.close()


def encoded(message: Message, fields: Fields) -> bytes:
    """Encode ``fields`` as the protobuf type ``message``.

    A str given for a bytes field raises a TypeError naming it.
    """
    try:
        return message.encode(fields)
    except TypeError as error:
        text = next((f"{name}={value!r}" for name, value in fields.items() if isinstance(value, str)), "")
        if not text:
            raise
        raise TypeError(f"keys and values are bytes, as in b'...': got {text}") from error
