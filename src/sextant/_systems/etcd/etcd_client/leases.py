"""Leases with automatic keep-alive over one shared stream, and notification when they are lost."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Self
from weakref import WeakValueDictionary

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.wire.grpc import ClientCall, GrpcError, Status
from sextant._systems.etcd.engine import LeaseStatus, StoreError
from sextant._systems.etcd.errors import Code, Reason, RefusedError
from sextant._systems.etcd.etcd_client.calls import RetryingCaller
from sextant._systems.etcd.etcd_client.errors import ClientClosedError, LeaseLostError, UnavailableError, store_error
from sextant._systems.etcd.etcd_client.tasks import Spawn, finish
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

_METHOD = "/etcdserverpb.Lease/LeaseKeepAlive"
_REQUEST = SCHEMA["LeaseKeepAliveRequest"]
_RESPONSE = SCHEMA["LeaseKeepAliveResponse"]
IDLE_SECONDS = 60.0
# what another try would answer again
_FINAL = (Status.PERMISSION_DENIED, Status.UNIMPLEMENTED, Status.INVALID_ARGUMENT)
_LOGGER = logging.getLogger("sextant.store.client")


class KeepAliveStream:
    """The shared keep-alive stream. Renewal is idempotent, so a broken stream only causes a delay."""

    def __init__(self, calls: RetryingCaller, spawn: Spawn) -> None:
        self._calls = calls
        self._spawn = spawn
        self._waiting: dict[int, deque[asyncio.Future[int]]] = {}
        self._unsent: deque[int] = deque()
        self._has_mail = asyncio.Event()
        self._call: ClientCall | None = None
        self._is_running = False

    async def renew(self, lease_id: int, attempt_seconds: float | None = None) -> LeaseStatus:
        """Renew a lease to its full TTL, failing over if a member is silent for ``attempt_seconds``.

        Raises:
            RefusedError: there is no such lease.
            UnavailableError: no member answered in time.

        """
        self._calls.check_open()
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(lease_id, deque()).append(future)
        self._unsent.append(lease_id)
        self._has_mail.set()
        if not self._is_running:
            self._is_running = True
            self._spawn(self._run(), name="etcd keep-alive")
        timeouts = self._calls.patience
        try:
            async with timeout(self._calls.clock, timeouts.total_seconds):
                while not future.done():
                    call = self._call
                    with suppress(TimeoutError):
                        async with timeout(self._calls.clock, attempt_seconds or timeouts.attempt_seconds):
                            await asyncio.wait([future])
                    if not future.done() and call is not None and call is self._call:
                        call.cancel()
        except TimeoutError:
            raise UnavailableError(Code.UNAVAILABLE, Reason.TIMEOUT.text) from None
        finally:
            if not future.cancel() and not future.cancelled():
                future.exception()  # whoever was cancelled himself does not ask for it
        ttl = future.result()
        if ttl <= 0:
            raise RefusedError(Reason.LEASE_NOT_FOUND)
        return LeaseStatus(lease_id, ttl, ttl)

    def close(self) -> None:
        """End all pending renewals."""
        self._fail(ClientClosedError())

    async def _run(self) -> None:
        backoff = Backoff(0.02, 1.0, jitter=0.5)
        try:
            while self._has_waiters:
                try:
                    await self._serve()
                    backoff.reset()
                except GrpcError as error:
                    if error.code in _FINAL and not self._calls.wants_token(error):
                        self._fail(store_error(error))
                        return
                    await self._calls.clock.sleep(backoff.next())
                except StoreError as error:
                    self._fail(error)
                    return
        finally:
            self._is_running = False

    @property
    def _has_waiters(self) -> bool:
        return any(not future.done() for futures in self._waiting.values() for future in futures)

    def _fail(self, error: StoreError) -> None:
        for futures in self._waiting.values():
            for future in futures:
                if not future.done():
                    future.set_exception(error)
        self._waiting.clear()

    async def _serve(self) -> None:
        async with self._calls.stream(_METHOD) as call:
            self._call = call
            self._unsent = deque(lease_id for lease_id, futures in self._waiting.items() for _ in futures)
            sending = asyncio.ensure_future(self._send(call))
            try:
                async for message in call:
                    self._take(message)
            finally:
                self._call = None
                sending.cancel()
                await asyncio.wait([sending])

    async def _send(self, call: ClientCall) -> None:
        while True:
            while self._unsent:
                await call.send(_REQUEST.encode({"ID": self._unsent.popleft()}))
            self._has_mail.clear()
            try:
                async with timeout(self._calls.clock, IDLE_SECONDS):
                    await self._has_mail.wait()
            except TimeoutError:
                await call.end()
                return

    def _take(self, message: bytes) -> None:
        fields = _RESPONSE.decode(message)
        lease_id = fields.get("ID", 0)
        futures = self._waiting.get(lease_id)
        if not futures:
            return
        future = futures.popleft()
        if not futures:
            del self._waiting[lease_id]
        if not future.done():
            future.set_result(fields.get("TTL", 0))


class LeaseClient:
    """The client methods that a lease needs."""

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> LeaseStatus:
        raise NotImplementedError

    async def lease_revoke(self, lease_id: int) -> int:
        raise NotImplementedError


class Lease:
    """A lease for an ``async with`` block: granted on entry, renewed every third of its TTL, revoked on exit.

    It is lost when the server says so, or when its TTL passes without a successful renewal. ``lost`` is then set and
    ``check`` raises.
    """

    def __init__(
        self, granter: LeaseClient, keep_alives: KeepAliveStream, clock: Clock, ttl: int, lease_id: int = 0
    ) -> None:
        self._granter = granter
        self._keep_alives = keep_alives
        self._clock = clock
        self._ttl = ttl
        self._ends_at = 0.0
        self.id = lease_id
        self.lost = asyncio.Event()
        self.on_lost: set[Callable[[], None]] = set()
        """Callbacks to run when the lease is lost."""
        self.turns: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()
        """In-process locks, by the name of the distributed lock.

        They serialize tasks that share this lease, since the server treats those tasks as one owner.
        """
        self._renewing: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"Lease(id={self.id:x}, ttl={self._ttl}{', lost' if self.lost.is_set() else ''})"

    async def __aenter__(self) -> Self:
        await finish(self._grant(), undo=self._revoke)
        self._renewing = asyncio.get_running_loop().create_task(self._renew(), name=f"lease {self.id:x}")
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await finish(self._end())

    def check(self) -> None:
        """Raise LeaseLostError if the lease is lost, or may have expired while this process was stalled."""
        if self._renewing is not None and self._clock.monotonic() >= self._ends_at:
            self._lose()
        if self.lost.is_set():
            raise LeaseLostError(f"lease {self.id:x} is lost")

    async def _grant(self) -> None:
        granted_at = self._clock.monotonic()
        status = await self._granter.lease_grant(self._ttl, self.id)
        self.id, self._ttl = status.id, status.granted_ttl
        self._ends_at = granted_at + self._ttl

    async def _end(self) -> None:
        if self._renewing is not None:
            self._renewing.cancel()
            await asyncio.wait([self._renewing])
        if not self.lost.is_set():
            await self._revoke()

    async def _revoke(self) -> None:
        """Revoke the lease. If no member is reachable, it expires by itself."""
        try:
            async with timeout(self._clock, max(self._ends_at - self._clock.monotonic(), 0)):
                await self._granter.lease_revoke(self.id)
        except (StoreError, TimeoutError) as error:
            if not _is_gone(error):
                _LOGGER.warning("lease %x was not revoked and will run out: %s", self.id, one_sentence(error))

    async def _renew(self) -> None:
        """Keep renewing until the lease is gone or may have expired."""
        try:
            while (left := self._ends_at - self._clock.monotonic()) > 0:
                async with timeout(self._clock, left):
                    await self._clock.sleep(self._ttl / 3)
                    asked_at = self._clock.monotonic()
                    await self._ask()
                    self._ends_at = asked_at + self._ttl
        except TimeoutError:
            _LOGGER.warning("lease %x could not be renewed in its time", self.id)
        except StoreError as error:
            _LOGGER.warning("lease %x is lost: %s", self.id, error)
        self._lose()

    async def _ask(self) -> None:
        """Renew once, retrying after errors that do not mean the lease is gone."""
        while True:
            try:
                await self._keep_alives.renew(self.id, self._ttl / 6)
            except StoreError as error:
                if isinstance(error, ClientClosedError) or _is_gone(error):
                    raise
                _LOGGER.warning("lease %x is not renewed yet: %s", self.id, one_sentence(error))
                await self._clock.sleep(self._ttl / 12)
            else:
                return

    def _lose(self) -> None:
        if not self.lost.is_set():
            self.lost.set()
            for tell in list(self.on_lost):
                tell()


def _is_gone(error: Exception) -> bool:
    return isinstance(error, RefusedError) and error.reason is Reason.LEASE_NOT_FOUND
