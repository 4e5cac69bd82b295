"""The controller loop: watches feed a work queue, and workers pass its keys to a reconcile function."""

import asyncio
import itertools
import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field, replace

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.exposition import Histogram
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import Deleted, EventHandler, Registration, SharedInformer, last_state
from sextant._shared.kube.client.controller.predicates import Predicate, always
from sextant._shared.kube.client.response_status import is_conflict
from sextant._shared.kube.client.workqueue import LOW_PRIORITY, NORMAL_PRIORITY, RateLimiter, ShutDownError, WorkQueue
from sextant._shared.wire.http.messages import TransportError

Keys = Iterable[str]
Mapper = Callable[[JSONObject], Keys]

# A worker whose reconciles never wait still lets the event loop run after so many keys.
_KEYS_PER_TURN = 16
# ``Runner.pace``: from what size on changes are batched, and how many objects a second one key may then read.
_PACED_FROM_OBJECTS = 200
_PACED_OBJECTS_PER_SECOND = 2_000
_SECONDS_BOUNDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2, 5, 10, 30, 60, 300, 600)


@dataclass(frozen=True, slots=True)
class Result:
    """A reconcile function's result: requeue the key ``after`` this many seconds."""

    after: float = 0.0


class TerminalError(SextantError):
    """A reconcile error that is not retried. The key is reconciled again when its object changes.

    An operator records it as a Warning event of the object.
    """


class ReconcileTimeoutError(SextantError):
    """An operator's function has run for longer than its ``timeout``. The reconcile is retried with back-off."""


Reconcile = Callable[[str], Awaitable[Result | None]]


@dataclass(slots=True)
class RunnerStats:
    """A controller's counters since it started. ``reconciled`` includes the reconciles in progress."""

    reconciled: int = 0
    succeeded: int = 0
    requeued: int = 0
    failed: int = 0
    """It includes those that have given up, crashed or timed out."""
    given_up: int = 0
    crashed: int = 0
    timed_out: int = 0
    seconds: Histogram = field(default_factory=lambda: Histogram(_SECONDS_BOUNDS))


def own_key(obj: JSONObject) -> Keys:
    """Map an object to its own key. This is the mapper for a controller's primary kind."""
    return (key_of(obj),)


def controller_key(kind: str, *, namespaced: bool = True) -> Mapper:
    """Return a mapper from an owned object to the key of its controller of the given ``kind``.

    ``namespaced`` is the scope of that kind: a cluster-scoped controller may own objects in any namespace.
    """

    def keys(obj: JSONObject) -> Keys:
        metadata = obj["metadata"]
        namespace = metadata.get("namespace", "") if namespaced else ""
        for reference in metadata.get("ownerReferences") or ():
            if reference.get("controller") and reference["kind"] == kind:
                return (f"{namespace}/{reference['name']}" if namespace else reference["name"],)
        return ()

    return keys


class Runner:
    """A controller's work queue and workers. Register event sources with ``watch``, then ``run`` it until cancelled."""

    def __init__(
        self,
        name: str,
        reconcile: Reconcile,
        clock: Clock,
        *,
        concurrency: int = 1,
        rate_limiter: RateLimiter[str] | None = None,
    ) -> None:
        self.name = name
        self.concurrency = concurrency
        self.stats = RunnerStats()
        self.queue: WorkQueue[str] = WorkQueue(clock, rate_limiter, name=name)
        self.initial_keys: Keys | None = None
        """If set, ``run`` starts with these keys, and takes all other existing objects as reconciled."""
        self.crashes: dict[str, Exception] = {}
        """The keys whose last reconcile ended in an unexpected exception, as opposed to a refusal or TerminalError."""
        self._is_muted = False
        self._clock = clock
        self._resting_until: dict[str, float] = {}
        self._reconcile = reconcile
        self._registrations: list[Registration] = []
        self._logger = logging.getLogger(f"sextant.controller.{name}")

    def watch(self, informer: SharedInformer, mapper: Mapper = own_key, *, when: Predicate = always) -> Registration:
        """Enqueue the keys that ``mapper`` returns for each object that ``informer`` adds, updates or deletes.

        Only events for which ``when(old, new)`` is true count. An update maps both the old and the new state, so an
        object that changes owner enqueues both owners.
        """

        def on_add(obj: JSONObject, is_initial: bool) -> None:
            if not self._is_muted and when(None, obj):
                self.enqueue_all(mapper(obj), LOW_PRIORITY if is_initial else NORMAL_PRIORITY)

        def on_update(old: JSONObject, new: JSONObject) -> None:
            if when(old, new):
                is_resync = old["metadata"].get("resourceVersion") == new["metadata"].get("resourceVersion")
                keys = dict.fromkeys([*mapper(old), *mapper(new)])
                self.enqueue_all(keys, LOW_PRIORITY if is_resync else NORMAL_PRIORITY)

        def on_delete(deleted: Deleted) -> None:
            obj = last_state(deleted)
            if when(obj, None):
                self.enqueue_all(mapper(obj))

        return self.add_handler(informer, EventHandler(on_add, on_update, on_delete))

    def add_handler(self, informer: SharedInformer, handler: EventHandler) -> Registration:
        """Register a custom informer event handler. ``run`` waits until it has seen the initial objects."""

        def on_add(obj: JSONObject, is_initial: bool) -> None:
            self._is_muted = is_initial and self.initial_keys is not None
            try:
                handler.on_add(obj, is_initial)
            finally:
                self._is_muted = False

        registration = informer.add_handler(replace(handler, on_add=on_add))
        self._registrations.append(registration)
        return registration

    def enqueue(self, key: str, after: float = 0.0) -> None:
        if not self._is_muted:
            self.queue.add_after(key, after)

    def enqueue_all(self, keys: Keys, priority: int = NORMAL_PRIORITY) -> None:
        if not self._is_muted:
            for key in keys:
                self.queue.add(key, priority)

    def pace(self, key: str, objects: int) -> None:
        """Delay the next reconcile of ``key`` in proportion to ``objects``, the number of objects that it reads.

        Changes to a key with many objects are thus batched, which bounds its work per second regardless of its size and
        rate of change.
        """
        if objects >= _PACED_FROM_OBJECTS:
            self._resting_until[key] = self._clock.monotonic() + objects / _PACED_OBJECTS_PER_SECOND

    async def run(self) -> None:
        for registration in self._registrations:
            await registration.wait_synced()
        self.enqueue_all(self.initial_keys or ())
        async with asyncio.TaskGroup() as group:
            group.create_task(self.queue.run(), name=f"{self.name}.delays")
            for number in range(self.concurrency):
                group.create_task(self._work(), name=f"{self.name}.worker-{number}")

    async def _work(self) -> None:
        for handled in itertools.count(1):
            try:
                key = await self.queue.get()
            except ShutDownError:
                return
            try:
                await self._handle(key)
            finally:
                self.queue.done(key)
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise asyncio.CancelledError  # a failure in the reconciler's cleanup has taken its place
            if handled % _KEYS_PER_TURN == 0:
                await self._clock.sleep(0)

    async def _handle(self, key: str) -> None:
        if key in self._resting_until:
            if (left := self._resting_until[key] - self._clock.monotonic()) > 0:
                self.queue.add_after(key, left)
                return
            del self._resting_until[key]
        self.stats.reconciled += 1
        self.crashes.pop(key, None)
        began = self._clock.monotonic()
        try:
            result = await self._reconcile(key)
        except TerminalError as exc:
            self.stats.failed += 1
            self.stats.given_up += 1
            self.queue.forget(key)
            self._logger.error("giving up: %s", one_sentence(exc), extra={"key": key})  # noqa: TRY400 - no bug: no trace
        except (StatusError, TransportError, TimeoutError, SextantError) as exc:
            # The server's refusals are daily life here: a stale cache, a conflict, a namespace that is going away.
            self.stats.failed += 1
            self.stats.timed_out += isinstance(exc, ReconcileTimeoutError)
            level = logging.DEBUG if is_conflict(exc) else logging.INFO
            self._logger.log(level, "trying again: %s", one_sentence(exc), extra={"key": key})
            self.queue.add_rate_limited(key)
        except Exception as exc:
            self.stats.failed += 1
            self.stats.crashed += 1
            self.crashes[key] = exc
            self._logger.exception("reconcile failed, trying again", extra={"key": key})
            self.queue.add_rate_limited(key)
        else:
            self.queue.forget(key)
            if result is not None and result.after > 0:
                self.stats.requeued += 1
                self.queue.add_after(key, result.after)
            else:
                self.stats.succeeded += 1
        self.stats.seconds.observe(self._clock.monotonic() - began)
