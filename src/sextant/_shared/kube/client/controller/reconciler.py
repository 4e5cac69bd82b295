"""One registered reconcile function, and its invocation for a work queue key."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import clone, deletion_timestamp, key_of, uid
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import tracing
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer
from sextant._shared.kube.client.controller.custom import Definition
from sextant._shared.kube.client.controller.failures import Failure, ObjectFailures
from sextant._shared.kube.client.controller.filters import Filter
from sextant._shared.kube.client.controller.own_writes import OwnWrites
from sextant._shared.kube.client.controller.ownership import annotated_owner_keys
from sextant._shared.kube.client.controller.predicates import Predicate, resource_version_changed
from sextant._shared.kube.client.controller.reconciliation import Context, OperatorDependencies
from sextant._shared.kube.client.controller.runner import (
    Mapper,
    Reconcile,
    Result,
    Runner,
    TerminalError,
    controller_key,
    own_key,
)
from sextant._shared.kube.client.controller.time_limits import TimedCalls
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.response_status import is_conflict
from sextant._shared.kube.client.workqueue import RateLimiter
from sextant._shared.wire.http.messages import TransportError

logger = logging.getLogger("sextant.operator")

MAX_BACKOFF_SECONDS = 300.0
_SLOW_RETRIES = 16
"""From this many retries on, they are minutes apart, and each renews the failure's event before it expires."""


@dataclass(frozen=True, slots=True)
class Callback:
    """A function that is registered for the objects of a kind that ``matches`` accepts.

    ``kind`` is None if the objects are passed as plain dicts.
    """

    kind: type[Any] | None
    definition: Definition
    matches: Filter
    function: Callable[[Any, Any], Any]

    def span(self, action: str, obj: JSONObject) -> AbstractContextManager[object]:
        """Return the block that traces one call of the function for ``obj``."""
        kind, metadata = self.definition.resource.kind, obj["metadata"]
        attributes = {"k8s.object.kind": kind, "k8s.object.name": metadata["name"]}
        if "namespace" in metadata:
            attributes["k8s.namespace.name"] = metadata["namespace"]
        return tracing.span(f"{action} {kind}", attributes)


@dataclass(frozen=True, slots=True)
class Reconciler(Callback):
    """A registered reconcile function with its options from ``Operator.reconciler``."""

    owns: tuple[ResourceType, ...]
    watches: tuple[tuple[ResourceType, Mapper], ...]
    when: Predicate
    concurrency: int
    finalizer: str
    cleanup: Callable[[Any, Any], Any] | None
    prune: bool
    every: float
    timeout: float | None
    max_backoff: float

    def is_finalizing(self, obj: JSONObject) -> bool:
        """Whether the object's deletion waits for this reconciler's cleanup, which no filter may then prevent."""
        return bool(deletion_timestamp(obj)) and self.finalizer in (obj["metadata"].get("finalizers") or ())


@dataclass(slots=True)
class ReconciledKind:
    """State shared by the reconcilers of one kind: the cache, their own writes, and a lock for each object."""

    informer: SharedInformer
    calls: TimedCalls
    own_writes: OwnWrites = field(default_factory=OwnWrites)
    locks: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)

    def __post_init__(self) -> None:
        self.informer.add_handler(EventHandler(on_update=self.own_writes.on_update))

    async def get(self, key: str) -> JSONObject | None:
        """Return the cached object, once the cache has the operator's own last write to it."""
        if version := self.own_writes.last_unseen(key):
            await self.informer.wait_for(version)
        return self.informer.store.get(key)


def decode(kind: type[Any] | None, raw: JSONObject, context: Context[Any]) -> Any:
    """Return a copy of an object for a user's function: an instance of the ``@crd`` class ``kind``, or a dict."""
    raw = clone(raw)  # msgspec does not copy what is typed Any
    if kind is None:
        return raw
    try:
        return msgspec.convert(raw if context.has_complete_status else {**raw, "status": None}, kind)
    except msgspec.ValidationError as error:
        raise TerminalError(f"{kind.__name__} {raw['metadata']['name']!r} does not fit its class: {error}") from error


def operator_runner(
    name: str, sync: Reconcile, delays: Clock, concurrency: int = 1, max_backoff: float = MAX_BACKOFF_SECONDS
) -> Runner:
    """Return a controller of an operator, without its watches."""
    limiter: RateLimiter[str] = RateLimiter(maximum_seconds=max_backoff)
    runner = Runner(name, sync, delays, concurrency=concurrency, rate_limiter=limiter)
    runner.queue.metrics.publish()
    return runner


def reconciler_runner(
    name: str, reconciler: Reconciler, dependencies: OperatorDependencies, kind: ReconciledKind, delays: Clock
) -> Runner:
    """Return the controller that calls a reconciler, with all its watches. ``delays`` times requeues and back-off."""
    caches = dependencies.caches
    when, matches, is_finalizing = reconciler.when, reconciler.matches, reconciler.is_finalizing
    owned = [informer for resource in reconciler.owns for informer in caches[resource].informers]
    invocation = Invocation(reconciler, dependencies, kind, owned)
    runner = operator_runner(name, invocation.sync, delays, reconciler.concurrency, reconciler.max_backoff)

    def enters_or_leaves(old: JSONObject | None, new: JSONObject | None) -> bool:
        if new is None:
            return old is not None and bool(is_finalizing(old) or matches(old))
        if is_finalizing(new):
            return old is None or not is_finalizing(old)
        if old is None:
            return bool(matches(new)) and when(None, new)
        return bool(matches(old)) != bool(matches(new))

    def on_change(old: JSONObject, new: JSONObject) -> None:
        is_handled = is_finalizing(old) if is_finalizing(new) else matches(old) and matches(new)
        if is_handled and when(old, new):
            runner.enqueue_all(own_key(new))
        elif is_handled and reconciler.every:
            # A timer ignores changes, but nothing else would start it again after a TerminalError.
            invocation.resume_if_given_up(key_of(new), partial(runner.enqueue_all, own_key(new)))

    # Other updates come through the filter of own writes.
    runner.watch(kind.informer, when=enters_or_leaves)
    kind.own_writes.subscribe(on_change)
    owner = reconciler.definition.resource
    for informer in owned:
        runner.watch(informer, controller_key(owner.kind, namespaced=owner.namespaced), when=resource_version_changed)
        runner.watch(informer, partial(annotated_owner_keys, owner.kind), when=resource_version_changed)
    for resource, mapper in reconciler.watches:
        runner.watch(caches[resource].informers[0], mapper, when=resource_version_changed)
    return runner


class Invocation:
    """Looks up a work queue key's object, calls the function with it, and writes finalizers and status."""

    def __init__(
        self,
        reconciler: Reconciler,
        dependencies: OperatorDependencies,
        kind: ReconciledKind,
        owned: list[SharedInformer],
    ) -> None:
        self._reconciler = reconciler
        self._dependencies = dependencies
        self._kind = kind
        self._owned = owned
        self._failures: dict[str, int] = {}
        self._succeeded: dict[str, JSONObject] = {}
        self.given_up: set[str] = set()
        """The keys whose last call raised TerminalError."""
        self._running: dict[str, Callable[[], None] | None] = {}
        """The keys of the calls in progress, each with what to do if the call raises TerminalError."""

    def resume_if_given_up(self, key: str, resume: Callable[[], None]) -> None:
        """Call ``resume`` if the last call for ``key`` raised TerminalError, or once the call in progress does."""
        if key in self._running:
            self._running[key] = resume
        elif key in self.given_up:
            resume()

    async def sync(self, key: str) -> Result | None:
        async with self._kind.locks.setdefault(key, asyncio.Lock()):
            self.given_up.discard(key)
            if (raw := await self._kind.get(key)) is None:
                self._kind.own_writes.forget(key)
            if raw is None or not (self._reconciler.is_finalizing(raw) or self._reconciler.matches(raw)):
                self._failures.pop(key, None)
                self._succeeded.pop(key, None)
                if raw is not None:
                    await self._withdraw_failure(raw)
                return None
            name = f"{self._reconciler.definition.resource.kind} {key}"
            self._running[key] = None
            try:
                with self._reconciler.span("Reconcile", raw):
                    result = await self._reconcile(raw)
            except Exception as error:
                logger.debug("%s: %s: %s", name, type(error).__name__, error)
                self._failures[key] = self._failures.get(key, 0) + 1
                if isinstance(error, TerminalError):
                    del self._failures[key]
                    self.given_up.add(key)
                    if resume := self._running[key]:
                        resume()
                raise
            finally:
                del self._running[key]
            self._failures.pop(key, None)
            self._succeeded[key] = raw
            logger.debug("%s: %s", name, f"again in {result.after:g} s" if result else "done")
            return result

    async def _reconcile(self, raw: JSONObject) -> Result | None:
        """Call the function or the cleanup, and write the status, which tells of a failure too."""
        reconciler, context = self._reconciler, None
        finalizers = raw["metadata"].get("finalizers") or []
        if deletion_timestamp(raw) and not reconciler.is_finalizing(raw):
            return None
        try:
            if reconciler.finalizer and reconciler.finalizer not in finalizers:
                adding = self._set_finalizers(raw, [*finalizers, reconciler.finalizer])
                raw = await self._kind.own_writes.track(raw, adding)
            context = self._context(raw)
            if reconciler.cleanup is not None and reconciler.is_finalizing(raw):
                if (result := await self._finalize(raw, reconciler.cleanup, context)) is None:
                    return None
            else:
                result = await self._call(raw, context)
        except Exception as error:
            self._record_failure(raw, error)
            await self._write_failure(raw, context, error)
            raise
        try:
            await self._write_success(raw, context)
        except Exception as error:
            self._record_failure(raw, error)
            if not is_conflict(error):
                await self._write_failure(raw, None, error)
            raise
        return result

    async def _call(self, raw: JSONObject, context: Context[Any]) -> Result | None:
        reconciler = self._reconciler
        result = await self._call_in_time(reconciler.function, raw, context)
        # After a Result the function may have left out children that it still wants.
        if reconciler.prune and result is None:
            await context.prune(self._owned)
        if isinstance(result, Result) and result.after > 0:
            return Result(min(result.after, reconciler.every or result.after))
        if result is not None and not isinstance(result, Result):
            raise TerminalError(f"the function returned {result!r:.40}, not Result or None; set ctx.status instead")
        return Result(reconciler.every) if reconciler.every else None

    async def _call_in_time(self, function: Callable[[Any, Any], Any], raw: JSONObject, context: Context[Any]) -> Any:
        obj = decode(self._reconciler.kind, raw, context)
        return await self._kind.calls.call(key_of(raw), self._reconciler.timeout, function, obj, context)

    async def _write_success(self, raw: JSONObject, context: Context[Any]) -> None:
        failures = self._dependencies.failures.get(uid(raw), ObjectFailures())
        failure = failures.by_function.pop(self, None)
        try:
            await self._kind.own_writes.track(raw, context.write_status())
        except Exception:
            if failure is not None:
                failures.by_function[self] = failure
            raise
        if not failures.by_function:
            self._dependencies.failures.pop(uid(raw), None)
            if failures.has_event and self._reconciler.definition.is_foreign:  # no condition tells of it
                self._dependencies.record_recovery(raw)

    async def _withdraw_failure(self, raw: JSONObject) -> None:
        """Stop showing the function's failure on an object that its filters no longer match."""
        if self in self._dependencies.failures.get(uid(raw), ObjectFailures()).by_function:
            await self._write_success(raw, self._context(raw))

    def _record_failure(self, raw: JSONObject, error: Exception) -> None:
        retries = self._failures.get(key_of(raw), 0)
        failure = Failure.of(error, retries)
        failures = self._dependencies.failures.setdefault(uid(raw), ObjectFailures())
        is_news = failures.by_function.get(self) != failure or not retries or retries >= _SLOW_RETRIES
        failures.by_function[self] = failure
        if is_news and not failure.is_routine:
            failures.has_event = True
            self._dependencies.record_failure(raw, failure)

    async def _write_failure(self, raw: JSONObject, context: Context[Any] | None, error: Exception) -> None:
        """Write what the function found out before it failed, or if that is refused, only that it has failed."""
        track = self._kind.own_writes.track
        try:
            try:
                await track(raw, (context or self._context(raw)).write_status())
            except (StatusError, TypeError) as refusal:  # TypeError: the status holds what cannot be encoded
                if context is None or is_conflict(refusal):
                    raise
                await track(raw, self._context(raw).write_status())
        except (SextantError, TransportError, TimeoutError) as refusal:
            if isinstance(error, TerminalError):
                raise  # nothing else would try again
            logger.info("the failure is not shown in the status: %s", refusal, extra={"key": key_of(raw)})

    async def _finalize(
        self, raw: JSONObject, cleanup: Callable[[Any, Any], Any], context: Context[Any]
    ) -> Result | None:
        """Call ``cleanup``, and remove the finalizer unless it asks to be called again."""
        waiting = await self._call_in_time(cleanup, raw, context)
        if isinstance(waiting, Result) and waiting.after > 0:
            return waiting
        try:
            await self._remove_finalizer(raw)
        except StatusError as error:
            if not is_conflict(error):
                raise
            # The cleanup itself may have changed the object, and would do so again on every retry.
            resource, metadata = self._reconciler.definition.resource, raw["metadata"]
            latest = await find(self._dependencies.client, resource, metadata["name"], metadata.get("namespace", ""))
            if latest and uid(latest) == uid(raw) and self._reconciler.is_finalizing(latest):
                await self._remove_finalizer(latest)
        return None

    async def _remove_finalizer(self, raw: JSONObject) -> None:
        finalizers = raw["metadata"]["finalizers"]
        await self._set_finalizers(raw, [name for name in finalizers if name != self._reconciler.finalizer])

    def _context(self, raw: JSONObject) -> Context[Any]:
        definition = self._reconciler.definition
        try:
            context: Context[Any] = Context(self._dependencies, definition, raw)
        except msgspec.ValidationError as error:
            raise TerminalError(
                f"{definition.resource.kind} {raw['metadata']['name']!r} does not fit its class: {error}"
            ) from error
        previous = self._succeeded.get(key_of(raw))
        context.previous = previous if previous and uid(previous) == uid(raw) else None
        context.retries = self._failures.get(key_of(raw), 0)
        context.prunes = self._reconciler.prune
        return context

    async def _set_finalizers(self, raw: JSONObject, finalizers: list[str]) -> JSONObject:
        metadata = raw["metadata"]
        patch = {"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": finalizers}}
        resource = self._reconciler.definition.resource
        return await self._dependencies.client.patch(resource, metadata["name"], patch, metadata.get("namespace", ""))
