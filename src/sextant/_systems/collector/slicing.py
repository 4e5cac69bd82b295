"""How components work on long payloads in time slices.

A component runs one long job at a time, in the order of arrival, so only one long payload is decoded in it. If the work
has no state, short payloads pass meanwhile. If it has, they and the component's timers wait for their turn, so that
nobody sees half of a payload. A reload waits for this work before it stops what lies downstream.

Data that has changed a component's state, or that nobody would send again, outlives its sender: the job becomes an
*orphan*, and waits for as long as the exporters' own settings allow. A component with many orphans refuses new
payloads, which their senders can retry. Only the component's stop gives orphans up, and counts their items.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from typing import Any, Final

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.timeslices import (
    CHEAP_ITEMS,
    LONG_SLICE_SECONDS,
    run_in_slices,
    with_checkpoints,
)
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Consumer, Level, Payload, Settings
from sextant._systems.collector.errors import RefusedError

DECODED_ITEMS_AT_ONCE: Final = 1024
ENCODED_ITEMS_AT_ONCE: Final = 4096
BYTES_AT_ONCE: Final = 64 * 1024
"""For requests that are translated item by item."""
_GRACE_SECONDS: Final = 5.0
"""How long a cancelled sender stays with its job, which then goes on alone."""
_MAX_ORPHANS: Final = 64
_ITERATIONS_PER_SHIELD: Final = 3
"""A shielded job that never waits takes one iteration of the loop to run, and two to wake its caller."""
_NOT_TAKEN: Final = "not taken before the component stopped"


class Orphans:
    """One component's jobs whose senders have gone. What they lose is reported through ``settings``."""

    def __init__(self) -> None:
        self.settings: Settings | None = None
        self.jobs: set[asyncio.Future[Any]] = set()
        self._deliveries: dict[object, asyncio.Timeout] = {}  # by task, also of jobs that still have a sender
        self._given_up: set[asyncio.Future[Any]] = set()

    async def adopt[T](self, job: asyncio.Future[T], own_work: Awaitable[object]) -> None:
        """Keep a job whose caller was cancelled. Wait for its ``own_work``, and then a while for the later stages."""
        self.jobs.add(job)
        job.add_done_callback(self._forget)
        await own_work
        await asyncio.wait([job], timeout=_GRACE_SECONDS)

    async def deliver(self, next_: Consumer, payload: Payload) -> None:
        """Pass a job's payload on. If that fails and there is no sender to tell, count it as dropped."""
        job = asyncio.current_task()
        items = payload.item_count
        try:
            async with asyncio.timeout(0 if job in self._given_up else None) as limit:
                self._deliveries[job] = limit
                await next_.consume(payload)
        except Exception as error:
            if job in self.jobs:
                self._count(items, _NOT_TAKEN if limit.expired() else one_sentence(error))
            if limit.expired():
                raise RefusedError(_NOT_TAKEN) from error
            raise
        finally:
            del self._deliveries[job]

    async def finish(self, seconds: float) -> None:
        """Wait so long for the jobs. Then fail each delivery of theirs that would wait, so that they end."""
        if not self.jobs:
            return
        _, self._given_up = await asyncio.wait(self.jobs, timeout=seconds)
        for job in self._given_up:
            if limit := self._deliveries.get(job):
                limit.reschedule(0)
        await asyncio.gather(*self._given_up, return_exceptions=True)

    @property
    def _logger(self) -> logging.Logger:
        return self.settings.logger if self.settings else logging.getLogger("sextant.telemetry")

    def _count(self, items: int, cause: str) -> None:
        self._logger.error("Data whose sender has gone is dropped: %s", cause, extra={"dropped_items": items})
        if self.settings:
            text = "Number of items that the pipeline did not take after their sender had gone."
            self.settings.meter.counter("sextant_collector_dropped_items", text, "{item}").add(items)

    def _forget(self, job: asyncio.Future[Any]) -> None:
        self.jobs.discard(job)
        if not job.cancelled() and (error := job.exception()):
            self._logger.warning("A request failed after its sender had gone: %s", one_sentence(error))


class _Outlet:
    """The next consumer, for jobs that may become orphans."""

    def __init__(self, orphans: Orphans, next_: Consumer) -> None:
        self._orphans = orphans
        self._next = next_

    @property
    def needs(self) -> Level:
        return self._next.needs

    @property
    def mutates(self) -> bool:
        return self._next.mutates

    def consume(self, payload: Payload) -> Awaitable[None]:
        return self._orphans.deliver(self._next, payload)


class Sliced:
    """A base class of components whose work has checkpoints."""

    _jobs_in_turn = 0

    @cached_property
    def _turn_lock(self) -> asyncio.Lock:
        return asyncio.Lock()

    @cached_property
    def _orphans(self) -> Orphans:
        return Orphans()

    def _outlet(self, next_: Consumer) -> Consumer:
        return _Outlet(self._orphans, next_)

    @contextlib.asynccontextmanager
    async def _in_turn(self) -> AsyncIterator[None]:
        self._jobs_in_turn += 1
        try:
            async with self._turn_lock:
                yield
        finally:
            self._jobs_in_turn -= 1

    def _is_long(self, payload: Payload, /) -> bool:
        return payload.item_count > self._items_at_once() and not self._may_run_user_code()

    def _items_at_once(self) -> int:
        return DECODED_ITEMS_AT_ONCE

    def _may_run_user_code(self) -> bool:
        """Such code must stay on the event loop's thread."""
        return not type(self).__module__.startswith("sextant.")

    async def _run_stateless[T](self, work: Callable[[], T], *, is_long: bool) -> T:
        if not is_long:
            return work()
        async with self._in_turn():
            return await _in_slices(work)

    async def _run_stateful(
        self, work: Callable[[], Payload | None], next_: Consumer | None = None, *, is_long: bool
    ) -> None:
        """Run ``work`` alone and to its end, and pass on the payload that it returns."""
        if is_long or self._jobs_in_turn or next_ is not None:
            await self._run_shielded(work, next_, is_long=is_long)
        else:
            work()

    async def _run_shielded(self, work: Callable[[], Payload | None], next_: Consumer | None, *, is_long: bool) -> None:
        """Put off one cancellation until the result has passed the later stages, where it may have to wait.

        A sender's retry would not bring back what the state has taken in. A long payload that still waits for its turn
        is given up.
        """
        if len(self._orphans.jobs) >= _MAX_ORPHANS:
            raise RefusedError(f"{len(self._orphans.jobs)} requests whose senders have gone still wait in the pipeline")
        has_begun, has_worked = asyncio.Event(), asyncio.Event()
        self._jobs_in_turn += 1  # before the task starts, so that no payload overtakes this one

        async def run() -> None:
            try:
                async with self._turn_lock:
                    has_begun.set()
                    result = await _in_slices(work) if is_long else work()
            finally:
                self._jobs_in_turn -= 1
                has_worked.set()
            if result is not None and next_ is not None:
                await self._orphans.deliver(next_, result)

        job = asyncio.ensure_future(run())
        try:
            await asyncio.shield(job)
        except asyncio.CancelledError:
            if has_begun.is_set() or not is_long:
                await self._orphans.adopt(job, has_worked.wait())
            else:
                job.cancel()
            raise

    async def _run_on_state[T](self, work: Callable[[], T], items: int) -> T:
        """Run ``work`` between two payloads. It goes through so many ``items`` that the component holds."""
        async with self._in_turn():
            if items <= self._items_at_once() or self._may_run_user_code():
                return work()
            return await _in_slices(work)

    async def _see_through[T](self, delivery: Awaitable[T]) -> T:
        """Await the translation and delivery of data that nobody would send again, and put off one cancellation.

        The delivery must send through ``_outlet``, so that a stop can end it.
        """
        job = asyncio.ensure_future(delivery)
        try:
            return await asyncio.shield(job)
        except asyncio.CancelledError:
            await self._orphans.adopt(job, drain([self]))
            raise


def orphans_of(component: object) -> Orphans | None:
    return component._orphans if isinstance(component, Sliced) else None  # noqa: SLF001


def stale_keys[K, T](series: Mapping[K, T], is_stale: Callable[[T], bool]) -> Iterator[K]:
    """Yield the keys of the stale series, with checkpoints. The caller may delete each."""
    return (key for key in with_checkpoints(list(series), CHEAP_ITEMS) if is_stale(series[key]))


def clear_with_checkpoints[K, T](held: dict[K, T]) -> None:
    """Empty a large dict. Freeing all its values in one step would be a stall."""
    for _ in with_checkpoints(range(len(held)), CHEAP_ITEMS):
        held.popitem()


async def _in_slices[T](work: Callable[[], T]) -> T:
    return await run_in_slices(work, is_repeatable=False, seconds=LONG_SLICE_SECONDS)


async def drain(components: Iterable[object]) -> bool:
    """Wait for the jobs that each of the components has begun or queued, and return whether there were any."""
    has_waited = False
    for component in components:
        if isinstance(component, Sliced) and component._jobs_in_turn:  # noqa: SLF001
            await SystemClock().sleep(0)  # the newest job's task may not have queued yet
            async with component._in_turn():  # noqa: SLF001
                has_waited = True
    return has_waited


async def settle(components: Sequence[object]) -> None:
    """Let the payloads that are in the components get as far as they can without waiting for an exporter."""

    async def pass_shields() -> None:
        for _ in range(_ITERATIONS_PER_SHIELD * len(components)):
            await SystemClock().sleep(0)

    await pass_shields()
    if await drain(components):
        await pass_shields()


async def split_in_slices(
    split: Callable[[Payload, int], list[Payload]], payload: Payload, limit: int
) -> list[Payload]:
    """Call ``split_items`` or ``split_bytes``. Only cutting a request takes time."""
    if max(payload.counts, default=0) <= ENCODED_ITEMS_AT_ONCE:
        return split(payload, limit)
    return await run_in_slices(partial(split, payload, limit), is_repeatable=True, seconds=LONG_SLICE_SECONDS)
