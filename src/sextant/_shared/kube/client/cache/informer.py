"""The shared informer: one reflector and one store for any number of handlers.

Upstream counterpart: client-go ``tools/cache/shared_informer.go``.
"""

import asyncio
import bisect
import logging
import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, cast, overload

from sextant._shared.foundation.clock import Clock, polling
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.cache.filtering import FilteringReflector, MetadataFilter
from sextant._shared.kube.client.cache.indexer import Indexer, IndexFunction
from sextant._shared.kube.client.cache.lister import Lister
from sextant._shared.kube.client.cache.real_fifo import Delta, DeltaType, RealFIFO
from sextant._shared.kube.client.cache.reflector import Reflector, ReflectorSettings
from sextant._shared.kube.client.cache.sharing import share_equal_values
from sextant._shared.kube.client.generics import ObjectT, ObjectT_co, ObjectT_contra
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection

Transform = Callable[[ObjectT], ObjectT]

# Deltas and notifications handled before other tasks get their turn.
BURST = 256


@dataclass(frozen=True, slots=True)
class DeletedFinalStateUnknown(Generic[ObjectT_co]):
    """The deletion of ``object`` was missed; ``object`` is the last state known and may be stale."""

    key: str
    object: ObjectT_co

    if TYPE_CHECKING:  # a dict literal is a JSONObject, not a dict of the values that it happens to have

        @overload
        def __init__(self: DeletedFinalStateUnknown[JSONObject], key: str, object: JSONObject) -> None: ...
        @overload
        def __init__(self, key: str, object: ObjectT_co) -> None: ...
        def __init__(self, key: str, object: Any) -> None: ...  # noqa: A002


type Deleted[T: JSONMapping = JSONObject] = T | DeletedFinalStateUnknown[T]


def last_state(deleted: Deleted[ObjectT]) -> ObjectT:
    """Return the deleted object, unwrapping a DeletedFinalStateUnknown tombstone."""
    return deleted.object if isinstance(deleted, DeletedFinalStateUnknown) else deleted


def drop_managed_fields(obj: ObjectT) -> ObjectT:
    """The default transform: drop managedFields, which caches do not need and which is half of a small object."""
    obj["metadata"].pop("managedFields", None)
    return obj


def check_resync_period(seconds: float) -> None:
    if not 0 <= seconds < math.inf:
        raise ValueError(f"resync_seconds is {seconds}: want a positive number, or 0 for no resync")


@dataclass(frozen=True, slots=True)
class EventHandler(Generic[ObjectT_contra]):
    """Informer callbacks, called in order after the store is updated. They must not block.

    ``on_add`` is told whether the object is part of the handler's initial list. ``on_update`` also reports resyncs
    (same resourceVersion) and an object recreated under the same name, so compare UIDs where that matters.
    """

    on_add: Callable[[ObjectT_contra, bool], None] = lambda _obj, _initial: None
    on_update: Callable[[ObjectT_contra, ObjectT_contra], None] = lambda _old, _new: None
    on_delete: Callable[[ObjectT_contra | DeletedFinalStateUnknown[ObjectT_contra]], None] = lambda _obj: None


class Registration:
    """A registered event handler, with its own unbounded queue and its sync state."""

    def __init__(
        self, handler: EventHandler[Any], logger: logging.Logger, *, resync_seconds: float | None = None
    ) -> None:
        self.resync_seconds = resync_seconds
        """The handler's own resync period, or None if it follows the informer's."""
        self._handler = handler
        self._logger = logger
        self._queue: deque[tuple[Any, ...]] = deque()  # each a callback and its arguments
        self._wake = asyncio.Event()
        self._synced = asyncio.Event()

    @property
    def has_synced(self) -> bool:
        """Whether this handler has been called for every object of the initial list."""
        return self._synced.is_set()

    async def wait_synced(self) -> None:
        await self._synced.wait()

    def added(self, obj: Any, *, is_initial: bool) -> None:
        self._push(self._handler.on_add, obj, is_initial)

    def updated(self, old: Any, new: Any) -> None:
        self._push(self._handler.on_update, old, new)

    def deleted(self, obj: Any) -> None:
        self._push(self._handler.on_delete, obj)

    def end_of_initial(self) -> None:
        self._push(self._synced.set)

    async def run(self, clock: Clock) -> None:
        """Deliver events until cancelled. A handler's exception is logged and does not stop delivery."""
        while True:
            await self._wake.wait()
            for _ in range(min(BURST, len(self._queue))):
                call = self._queue.popleft()
                try:
                    call[0](*call[1:])
                except Exception:
                    self._logger.exception("event handler failed")
            if not self._queue:
                self._wake.clear()
            await clock.sleep(0)

    def _push(self, *call: Any) -> None:
        self._queue.append(call)
        self._wake.set()


class SharedInformer(Generic[ObjectT]):
    """A cache of one resource type that notifies its event handlers of every change.

    ``run`` works until cancelled. Reads of ``store`` are valid at any time and complete once ``has_synced``.
    With ``shares_values``, cached objects share their equal parts, so modifying one would corrupt others.
    ``keeps`` narrows the selection further, in this process.
    """

    def __init__(
        self,
        client: RestClient,
        resource: ResourceType[ObjectT, Any],
        *,
        namespace: str = "",
        selection: Selection | None = None,
        indexers: Mapping[str, IndexFunction[ObjectT]] | None = None,
        transform: Transform[ObjectT] = drop_managed_fields,
        resync_seconds: float = 0.0,
        settings: ReflectorSettings | None = None,
        shares_values: bool = False,
        keeps: MetadataFilter | None = None,
    ) -> None:
        self.selection = selection or Selection()
        self.keeps = keeps
        self.resource: ResourceType[ObjectT, Any] = resource
        self.store: Indexer[ObjectT] = Indexer(indexers)
        self.lister: Lister[ObjectT] = Lister(self.store)
        self._clock = polling(client.clock)
        self._transform: Transform[Any] = transform
        self._shares_values = shares_values and client.initial_list is None  # whose objects are shared already
        self._last_added: JSONObject = {}
        self._resync_seconds = resync_seconds
        self._wake = asyncio.Event()
        self._fifo = RealFIFO(self._wake.set)
        reflector = Reflector if keeps is None else partial(FilteringReflector, keeps=keeps)
        self.reflector: Reflector = reflector(
            client, resource, self._fifo, namespace=namespace, selection=self.selection, settings=settings
        )
        self._logger = logging.getLogger("sextant.client.informer")
        self._synced = asyncio.Event()
        self._registrations: list[Registration] = []
        self._group: asyncio.TaskGroup | None = None
        self._waiters: list[tuple[int, int, asyncio.Future[None]]] = []

    @property
    def has_synced(self) -> bool:
        """Whether the initial list is in the store.

        Each handler's registration reports whether that handler has seen it.
        """
        return self._synced.is_set()

    async def wait_synced(self) -> None:
        await self._synced.wait()

    def add_handler(self, handler: EventHandler[ObjectT], *, resync_seconds: float | None = None) -> Registration:
        """Register ``handler``. It receives the existing objects as additions, then every change.

        ``resync_seconds`` replaces the informer's resync period for this handler; with 0 it gets no resyncs.
        """
        check_resync_period(resync_seconds or 0)
        registration = Registration(handler, self._logger, resync_seconds=resync_seconds)
        for obj in self.store.list():
            registration.added(obj, is_initial=True)
        if self.has_synced:
            registration.end_of_initial()
        self._registrations.append(registration)
        if self._group is not None:
            self._start_listener(registration, self._group)
        return registration

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            self._group = group
            for registration in self._registrations:
                self._start_listener(registration, group)
            group.create_task(self._process(), name=f"{self.resource}.process")
            group.create_task(self.reflector.run(), name=f"{self.resource}.reflector")
            if self._resync_seconds:
                group.create_task(self._resync(), name=f"{self.resource}.resync")

    async def wait_for(self, resource_version: str) -> None:
        """Wait until the store has reached ``resource_version``, so that a caller can read its own writes.

        The version must be that of one of this informer's objects; otherwise the wait lasts until the next bookmark.
        """
        wanted = _number(resource_version)
        if _number(self.store.resource_version) >= wanted:
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        bisect.insort(self._waiters, (wanted, id(future), future), key=lambda waiter: waiter[:2])
        await future

    def _start_listener(self, registration: Registration, group: asyncio.TaskGroup) -> None:
        group.create_task(registration.run(self._clock), name=f"{self.resource}.listener")
        if seconds := registration.resync_seconds:
            group.create_task(self._resync_listener(registration, seconds), name=f"{self.resource}.resync")

    async def _resync_listener(self, registration: Registration, seconds: float) -> None:
        """Repeat the store to one handler. Its queue has every change that led there, so it never goes back in time."""
        async for attempt in every(seconds, "handler resync", self._clock, self._logger):
            with attempt:
                for obj in self.store.list():
                    registration.updated(obj, obj)

    async def _process(self) -> None:
        while True:
            await self._wake.wait()
            for _ in range(min(BURST, len(self._fifo))):
                self._fifo.pop(self._apply)
            if not len(self._fifo):
                self._wake.clear()
            if self._fifo.has_synced and not self._synced.is_set():
                self._finish_initial()
            await self._clock.sleep(0)

    def _finish_initial(self) -> None:
        self._synced.set()
        for registration in self._registrations:
            registration.end_of_initial()

    async def _resync(self) -> None:
        async for attempt in every(self._resync_seconds, "informer resync", self._clock, self._logger):
            with attempt:
                self._fifo.resync(cast("list[JSONObject]", self.store.list()))

    def _apply(self, delta: Delta) -> None:
        match delta.type:
            case DeltaType.REPLACED_ALL:
                self._replace(delta.objects)
                self._advance(delta.resource_version)
            case DeltaType.BOOKMARK:
                self._advance(delta.resource_version)
            case DeltaType.DELETED:
                assert delta.object is not None
                self._delete(delta.object)
            case DeltaType.SYNC:
                assert delta.object is not None
                self._resynced(delta.object)
            case _:
                assert delta.object is not None
                self._upsert(delta.object)
                self._advance(delta.object["metadata"].get("resourceVersion", ""))

    def _resynced(self, obj: JSONObject) -> None:
        current = self.store.get(key_of(obj))
        if current is not None:
            for registration in self._registrations:
                if registration.resync_seconds is None:
                    registration.updated(current, current)

    def _upsert(self, obj: JSONObject) -> None:
        new = self._transform(self._typed(obj))
        if self._shares_values:
            new = self._shared(new)
        old = self.store.put(new)
        is_initial = not self.has_synced
        for registration in self._registrations:
            if old is None:
                registration.added(new, is_initial=is_initial)
            else:
                registration.updated(old, new)

    def _shared(self, obj: JSONObject) -> Any:
        """Return the object sharing values with its previous version or, if it is new, with the last new object."""
        old = self.store.get(key_of(obj))
        shared: JSONObject = share_equal_values(obj, old or self._last_added)
        if old is None:
            self._last_added = shared
        return shared

    def _delete(self, obj: JSONObject) -> None:
        final = self._transform(self._typed(obj))
        if self.store.remove(key_of(final)) is not None:
            for registration in self._registrations:
                registration.deleted(final)
        self._advance(final["metadata"].get("resourceVersion", ""))

    def _typed(self, obj: JSONObject) -> JSONObject:
        """Set apiVersion and kind, which list items lack and which metadata-only responses replace."""
        obj["apiVersion"] = self.resource.api_version
        obj["kind"] = self.resource.kind
        return obj

    def _replace(self, objects: Iterable[JSONObject]) -> None:
        present = {key_of(obj): obj for obj in objects}
        for key in self.store.keys():  # noqa: SIM118 - a list of keys: the loop changes the store
            if key not in present and (old := self.store.remove(key)) is not None:
                for registration in self._registrations:
                    registration.deleted(DeletedFinalStateUnknown(key, old))
        for obj in present.values():
            self._upsert(obj)

    def _advance(self, resource_version: str) -> None:
        self.store.resource_version = resource_version
        reached = _number(resource_version)
        while self._waiters and self._waiters[0][0] <= reached:
            future = self._waiters.pop(0)[2]
            if not future.done():
                future.set_result(None)


def _number(resource_version: str) -> int:
    return int(resource_version) if resource_version.isdigit() else 0
