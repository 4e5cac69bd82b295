"""Leader election with a Lease: one process leads, and another takes over when it stops renewing.

Expiry is measured from when this process last saw the Lease change, never from its timestamps, because clocks differ
between machines. A leader that cannot renew in time stops before another can start. Upstream counterpart: client-go
``tools/leaderelection``.
"""

import asyncio
import logging
import random
import socket
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339_micro
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.instruments import IS_LEADER
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import LEASES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

_RELEASE_SECONDS = 5.0


class LeadershipLostError(SextantError):
    """The leader could not renew in time: it must stop its work at once."""


@dataclass(frozen=True, slots=True)
class LeaseSettings:
    """The Lease's location and the election's timing, in seconds."""

    namespace: str
    name: str
    identity: str
    lease_seconds: int = 15
    renew_deadline_seconds: float = 10.0
    retry_seconds: float = 2.0

    def __post_init__(self) -> None:
        if not self.retry_seconds < self.renew_deadline_seconds < self.lease_seconds:
            raise ValueError(
                "leader election needs retry < renew deadline < lease duration; got "
                f"{self.retry_seconds}, {self.renew_deadline_seconds}, {self.lease_seconds}"
            )


def unique_identity() -> str:
    """Return a candidate's identity in upstream's form: the host name and a UUID."""
    return f"{socket.gethostname()}_{uuid.uuid4()}"


class LeaseObserver:
    """The last observed state of the Lease, timed by the local clock."""

    def __init__(self, settings: LeaseSettings) -> None:
        self._settings = settings
        self._spec: JSONObject | None = None
        self._seen_at = 0.0

    def observe(self, lease: JSONObject, now: float) -> None:
        spec = lease.get("spec") or {}
        if spec != self._spec:
            self._spec = spec
            self._seen_at = now

    @property
    def holder(self) -> str:
        return (self._spec or {}).get("holderIdentity") or ""

    def may_take(self, now: float) -> bool:
        """Whether the Lease is ours, has no holder, or has expired."""
        if self.holder in {"", self._settings.identity}:
            return True
        seconds = (self._spec or {}).get("leaseDurationSeconds") or self._settings.lease_seconds
        return now >= self._seen_at + float(seconds)

    def next_spec(self, unix_now: float) -> JSONObject:
        """Return the Lease spec to write in order to acquire or renew the Lease."""
        old = self._spec or {}
        stamp = rfc3339_micro(unix_now)
        is_ours = self.holder == self._settings.identity
        transitions = old.get("leaseTransitions") or 0
        return {
            "holderIdentity": self._settings.identity,
            "leaseDurationSeconds": self._settings.lease_seconds,
            "acquireTime": old.get("acquireTime", stamp) if is_ours else stamp,
            "renewTime": stamp,
            "leaseTransitions": transitions if is_ours or self._spec is None else transitions + 1,
        }


class LeaderElector:
    """A leader election candidate. The block of ``async with leading()`` runs only while this process leads."""

    def __init__(self, client: RestClient, settings: LeaseSettings, rng: random.Random | None = None) -> None:
        self._client = client
        self._clock = client.clock
        self._settings = settings
        self._observer = LeaseObserver(settings)
        self._rng = rng or random.Random()  # noqa: S311 - spreads load, guards no secret
        self._logger = logging.getLogger("sextant.client.leaderelection")
        self._renewed_at = 0.0
        self.is_leader = False
        IS_LEADER.set(0, settings.name)

    @property
    def holder(self) -> str:
        """Who holds the lease, as far as this process knows."""
        return self._observer.holder

    def fenced(self, client: RestClient) -> RestClient:
        """Return a copy of ``client`` that sends writes only while this process leads, within its renew deadline.

        After a stall of the event loop, other tasks may run before the one that would notice the loss and cancel them.
        """

        def require_lease() -> None:
            if not self.is_leader or self._seconds_left() <= 0:
                raise TransportError(f"not sent: this process does not hold lease {self._settings.name!r}", sent=False)

        return replace(client, before_write=require_lease)

    async def lead(self, work: Callable[[], Awaitable[None]], *, rejoins: bool = False) -> None:
        """Run ``work`` as the leader. With ``rejoins``, a lost lease cancels it, and it runs anew in the next term.

        Raises:
            LeadershipLostError: the lease was lost, without ``rejoins``.

        """
        while True:
            try:
                async with self.leading():
                    return await work()
            except LeadershipLostError as error:
                if not rejoins:
                    raise
                self._logger.warning("%s; waiting to lead again", error)

    @asynccontextmanager
    async def leading(self) -> AsyncIterator[None]:
        """Wait to become leader, renew while the block runs, and give the lease back after it.

        Raises:
            LeadershipLostError: the lease could not be renewed; the block has been cancelled.

        """
        await self.acquire()
        task = asyncio.current_task()
        assert task is not None
        lost: list[BaseException] = []

        def stop_block(error: BaseException) -> None:
            lost.append(error)
            self._set_leading(is_leader=False)
            task.cancel()

        renewal = TaskSet(stop_block)
        renewal.spawn(self._renew(), name="leaderelection.renew")
        try:
            yield
        except asyncio.CancelledError:
            if lost and task.uncancel() == 0:
                raise lost[0] from None
            raise
        finally:
            await renewal.cancel()
            if not lost:
                # The block has ended, and with it all work: only now may another process begin.
                await self.release()
            self._set_leading(is_leader=False)

    async def acquire(self) -> None:
        """Block until this process has acquired the Lease."""
        while not await self._try():
            await self._clock.sleep(self._settings.retry_seconds * (1 + 1.2 * self._rng.random()))
        self._set_leading(is_leader=True)
        self._logger.info("leading", extra={"lease": self._settings.name, "identity": self._settings.identity})

    async def release(self) -> None:
        """Release the Lease, so that another candidate need not wait for it to expire.

        It gives up after a few seconds, so that an API server without its store does not hold up a shutdown.
        """
        try:
            async with timeout(self._clock, _RELEASE_SECONDS):
                lease = await self._client.get(LEASES, self._settings.name, self._settings.namespace)
                if (lease.get("spec") or {}).get("holderIdentity") == self._settings.identity:
                    lease["spec"] |= {"holderIdentity": "", "leaseDurationSeconds": 1}
                    await self._client.update(LEASES, lease)
        except (StatusError, TransportError, TimeoutError) as exc:
            self._logger.info("lease not given back: %s", one_sentence(exc))

    def _set_leading(self, *, is_leader: bool) -> None:
        self.is_leader = is_leader
        IS_LEADER.set(int(is_leader), self._settings.name)

    async def _renew(self) -> None:
        """Keep renewing the Lease; stop when it is lost or the renew deadline passes without a success.

        The deadline counts from the start of the last successful attempt. A process that was paused past it gives up at
        once, without asking the server.
        """
        settings = self._settings
        while self._observer.holder in {"", settings.identity}:
            await self._clock.sleep(min(settings.retry_seconds, max(self._seconds_left(), 0)))
            if (left := self._seconds_left()) <= 0:
                break
            try:
                async with timeout(self._clock, left):
                    await self._try()
            except TimeoutError:
                break
        raise LeadershipLostError(f"leader election lost: lease {settings.name!r} was not renewed")

    def _seconds_left(self) -> float:
        return self._renewed_at + self._settings.renew_deadline_seconds - self._clock.monotonic()

    async def _try(self) -> bool:
        """Try once to acquire or renew the Lease by compare-and-swap.

        Returns False if another candidate holds it or the server does not respond.
        """
        try:
            lease = await self._read()
            if not self._observer.may_take(self._clock.monotonic()):
                return False
            spec, sent_at = self._observer.next_spec(self._clock.now()), self._clock.monotonic()
            if lease is None:
                written = await self._create(spec)
            else:
                written = await self._client.update(LEASES, {**lease, "spec": {**(lease.get("spec") or {}), **spec}})
        except (StatusError, TransportError, TimeoutError) as exc:
            self._logger.info("lease not taken: %s", one_sentence(exc))
            return False
        self._observer.observe(written, self._clock.monotonic())
        self._renewed_at = sent_at
        return True

    async def _read(self) -> JSONObject | None:
        lease = await find(self._client, LEASES, self._settings.name, self._settings.namespace)
        if lease is not None:
            self._observer.observe(lease, self._clock.monotonic())
        return lease

    async def _create(self, spec: JSONObject) -> JSONObject:
        metadata = {"name": self._settings.name, "namespace": self._settings.namespace}
        return await self._client.create(LEASES, {"metadata": metadata, "spec": spec})


class Candidacy:
    """A component that runs ``work`` only while this process holds the Lease ``name`` in kube-system.

    Losing the lease cancels the work and ends the process. With ``rejoins``, the process becomes a candidate again
    instead; the work must then be restartable.
    """

    def __init__(
        self, client: RestClient, name: str, work: Callable[[], Awaitable[None]], *, rejoins: bool = False
    ) -> None:
        self._elector = LeaderElector(client, LeaseSettings("kube-system", name, unique_identity()))
        self._work = work
        self._rejoins = rejoins
        self._task: asyncio.Task[None] | None = None

    async def start(self, host: Host) -> None:
        host.spawn(self._run(), name="leader election")

    async def stop(self) -> None:
        """Cancel the work and release the lease. Call it while the client is still open."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _run(self) -> None:
        self._task = asyncio.current_task()
        await self._elector.lead(self._work, rejoins=self._rejoins)
