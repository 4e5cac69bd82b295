"""The reflector: lists (or streams) a resource, then watches it to keep a sink in sync with the server.

Upstream counterpart: client-go ``tools/cache/reflector.go``.
"""

import asyncio
import logging
import random
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, replace
from typing import Any, Protocol

from sextant._shared.foundation.clock import real_time
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.response_status import error_from_status, is_expired, is_too_large_resource_version
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.client.watch import Watch, WatchEvent
from sextant._shared.wire.http.messages import TransportError

INITIAL_EVENTS_END = "k8s.io/initial-events-end"
PAGE_SIZE = 500
# The server ends a short watch with a bookmark before it can count as silent.
_SHORT_WATCH_SECONDS = (30, 40)
_SHORT_IDLE_SECONDS = 50.0


class Sink(Protocol):
    """The store that a reflector writes to. It is called from one task, in the order of the server's events."""

    def replace(self, objects: Iterable[JSONObject], resource_version: str) -> None: ...
    def add(self, obj: JSONObject) -> None: ...
    def update(self, obj: JSONObject) -> None: ...
    def delete(self, obj: JSONObject) -> None: ...
    def bookmark(self, resource_version: str) -> None: ...


class WatchStalledError(SextantError):
    """A watch was idle for longer than a healthy server stays silent."""


class _InitialEventsUnavailableError(SextantError):
    """The server does not support streaming lists (``sendInitialEvents``)."""


@dataclass(frozen=True, slots=True)
class ReflectorSettings:
    """Reflector timing, in seconds.

    ``idle_seconds`` is the idle timeout of a watch. Servers send a bookmark about once a minute, so a longer silence
    means a half-open connection. ``initial_idle_seconds`` is the same for a streaming list. A client that
    ``needs_short_watches`` has lower limits.
    """

    watch_min_seconds: int = 300
    watch_max_seconds: int = 600
    idle_seconds: float = 150.0
    initial_idle_seconds: float = 15.0
    backoff_initial: float = 0.8
    backoff_maximum: float = 30.0
    backoff_reset_seconds: float = 120.0
    stream_lists: bool = True
    on_error: Callable[[], None] | None = None
    """Called whenever a list or watch fails."""


class Reflector:
    """Syncs one resource, optionally limited by namespace and selectors, into a sink until cancelled.

    ``resource_version`` is the newest version delivered to the sink. Watches resume from it, and a relist never
    requests an older one unless the server has compacted it.
    """

    def __init__(
        self,
        client: RestClient,
        resource: ResourceType[Any, Any],
        sink: Sink,
        *,
        namespace: str = "",
        selection: Selection | None = None,
        settings: ReflectorSettings | None = None,
        rng: random.Random | None = None,
    ) -> None:
        self._client = client
        self._clock = real_time(client.clock)
        self._resource: ResourceType = resource
        self._namespace = namespace
        self._selection = selection or Selection()
        self._sink = sink
        self._settings = settings or ReflectorSettings()
        self._rng = rng or random.Random()  # noqa: S311 - spreads load, guards no secret
        self._backoff = Backoff(self._settings.backoff_initial, self._settings.backoff_maximum, 2.0, 1.0, self._rng)
        self._backoff_used = self._clock.monotonic()
        self._silence_seconds = self._settings.idle_seconds
        if client.needs_short_watches:
            self._silence_seconds = min(self._silence_seconds, _SHORT_IDLE_SECONDS)
        self._stream_lists = self._settings.stream_lists
        self._is_version_lost = False
        self._logger = logging.getLogger("sextant.client.reflector")
        self._watch: Watch | None = None
        self.resource_version = ""
        self.last_contact = self._clock.monotonic()
        self.last_error: str = ""
        self.refused = asyncio.Event()
        """Set once the server has answered that the resource is forbidden or not served. The reflector keeps trying."""

    @property
    def idle_seconds(self) -> float:
        """Seconds since the last data from the server, which bounds how stale the sink may be."""
        active = max(self.last_contact, self._watch.last_activity if self._watch else self.last_contact)
        return self._clock.monotonic() - active

    async def run(self) -> None:
        while True:
            try:
                await self._list_and_watch()
            except (StatusError, TransportError, WatchStalledError, TimeoutError, OSError) as exc:
                self._note(exc)
            await self._pause()

    async def _list_and_watch(self) -> None:
        """List once, then watch until a relist is needed."""
        watch = await self._synchronise()
        self.last_error = ""
        while True:
            needs_list = await self._watch_once(watch)
            watch = None
            if needs_list:
                return

    async def _synchronise(self) -> Watch | None:
        """Do the initial list. Returns the still open watch if a streaming list was used."""
        is_first_and_whole = not (self.resource_version or self._namespace or self._selection.query())
        if is_first_and_whole and self._client.initial_list and (known := self._client.initial_list(self._resource)):
            self._replace(known.objects, known.resource_version)
            if known.changes is not None:
                async for event in known.changes:
                    self._take(event)
            return None
        if self._stream_lists:
            try:
                return await self._stream_list()
            except _InitialEventsUnavailableError as exc:
                self._stream_lists = False
                self._logger.info("no streaming list, using list", extra={"resource": str(self._resource), "why": exc})
            except StatusError as exc:
                # On an old etcd the server answers 500. That may also be a passing fault, so we ask again next time.
                if exc.code != 500:
                    raise
                self._logger.debug("streaming list failed", extra={"resource": str(self._resource), "why": exc})
        await self._list()
        return None

    async def _stream_list(self) -> Watch:
        version = "" if self._is_version_lost else self.resource_version
        selection = replace(self._selection, resource_version=version, resource_version_match="NotOlderThan")
        try:
            watch = await self._open(selection, send_initial_events=True)
        except StatusError as exc:
            if self._lost_version(exc):
                raise
            if exc.code in {400, 422}:
                raise _InitialEventsUnavailableError(str(exc)) from exc
            raise
        try:
            await self._read_initial_events(watch)
        except BaseException:
            await watch.close()
            raise
        return watch

    async def _read_initial_events(self, watch: Watch) -> None:
        objects: dict[str, JSONObject] = {}

        async def read() -> None:
            async for event in watch:
                if event.type == "BOOKMARK":
                    metadata = event.object["metadata"]
                    if (metadata.get("annotations") or {}).get(INITIAL_EVENTS_END) == "true":
                        self._replace(objects.values(), metadata["resourceVersion"])
                        return
                elif event.type == "ERROR":
                    error = error_from_status(event.object)
                    self._lost_version(error)
                    raise error
                elif event.type != "DELETED" and self._is_wanted(event.object):
                    objects[key_of(event.object)] = event.object
                else:
                    objects.pop(key_of(event.object), None)
            raise TransportError("the watch ended before the end of its initial events", sent=True)

        try:
            await self._with_idle_deadline(watch, read(), self._settings.initial_idle_seconds)
        except WatchStalledError as exc:
            raise _InitialEventsUnavailableError("no initial events came to an end") from exc

    def _is_wanted(self, obj: JSONObject) -> bool:  # noqa: ARG002 - a subclass filters
        return True

    async def _list(self) -> None:
        # The first list is consistent, as a streaming list is. With client-go's "0", a restarted controller could
        # see a state from before its own last writes, and repeat them.
        version = "" if self._is_version_lost else self.resource_version
        try:
            await self._list_at(version)
        except StatusError as exc:
            if not self._lost_version(exc):
                raise
            await self._list_at("")

    async def _list_at(self, version: str) -> None:
        selection = replace(self._selection, resource_version=version)
        objects: list[JSONObject] = []
        resource_version = ""
        # A list from the server's cache comes whole; only a list from its store is worth pages.
        limit = 0 if version else PAGE_SIZE
        async for page in self._client.list_pages(self._resource, self._namespace, selection=selection, limit=limit):
            objects += page.get("items") or ()
            resource_version = page["metadata"].get("resourceVersion", "")
        self._replace(objects, resource_version)

    def _replace(self, objects: Iterable[JSONObject], resource_version: str) -> None:
        self._sink.replace(objects, resource_version)
        self._advance(resource_version)
        self._is_version_lost = False

    async def _watch_once(self, watch: Watch | None) -> bool:
        """Consume the open ``watch``, or a new one if it is None, until it ends. Returns True if a relist is needed."""
        started = self._clock.monotonic()
        version = self.resource_version
        # The watch of a streaming list is a long one, whose first bookmark may be later than the short limit.
        may_be_quiet = watch is not None and self._client.needs_short_watches
        try:
            if watch is None:
                watch = await self._open(replace(self._selection, resource_version=version))
            try:
                await self._with_idle_deadline(watch, self._follow(watch), self._silence_seconds)
            except WatchStalledError:
                if not may_be_quiet:
                    raise
            finally:
                await watch.close()
        except (TransportError, WatchStalledError, TimeoutError, OSError) as exc:
            self._note(exc)
            await self._pause()
        except StatusError as exc:
            self._note(exc)
            return await self._needs_list_after(exc)
        else:
            if self._clock.monotonic() - started < 1.0 and self.resource_version == version:
                # A server that ends watches at once would otherwise be asked without pause.
                await self._pause()
        return False

    async def _needs_list_after(self, error: StatusError) -> bool:
        if is_expired(error):
            # The list that follows asks for "not older than" our version: it need not be given up yet.
            return True
        await self._pause()
        return error.code not in {429, 500}

    async def _follow(self, watch: Watch) -> None:
        async for batch in watch.batches():
            for event in batch:
                self._take(event)

    def _take(self, event: WatchEvent) -> None:
        if event.type == "ERROR":
            raise error_from_status(event.object)
        resource_version = event.object["metadata"]["resourceVersion"]
        match event.type:
            case "ADDED":
                self._sink.add(event.object)
            case "MODIFIED":
                self._sink.update(event.object)
            case "DELETED":
                self._sink.delete(event.object)
            case _:
                self._sink.bookmark(resource_version)
        self._advance(resource_version)

    def _advance(self, resource_version: str) -> None:
        self.resource_version = resource_version
        self.last_contact = self._clock.monotonic()

    async def _open(self, selection: Selection, *, send_initial_events: bool = False) -> Watch:
        low, high = self._settings.watch_min_seconds, self._settings.watch_max_seconds
        seconds = self._rng.randint(low, high)
        if self._client.needs_short_watches and not send_initial_events:
            seconds = min(seconds, self._rng.randint(*_SHORT_WATCH_SECONDS))
        self._watch = await self._client.watch(
            self._resource,
            self._namespace,
            selection=selection,
            send_initial_events=send_initial_events,
            timeout_seconds=seconds,
        )
        return self._watch

    async def _with_idle_deadline(self, watch: Watch, work: Coroutine[Any, Any, None], idle_seconds: float) -> None:
        """Await ``work``, but give up when the watch is silent for too long: a dead peer sends no error."""
        if await first_of(work, self._until_silent(watch, idle_seconds)) == 1:
            raise WatchStalledError(f"watch of {self._resource} was silent for {idle_seconds:g} s")

    async def _until_silent(self, watch: Watch, idle_seconds: float) -> None:
        while (left := watch.last_activity + idle_seconds - self._clock.monotonic()) > 0:
            await self._clock.sleep(left)

    def _lost_version(self, error: StatusError) -> bool:
        """Whether ``error`` says that the reflector's resourceVersion is expired or too large.

        If so, this is recorded, so that the next list requests the latest state.
        """
        if is_expired(error) or is_too_large_resource_version(error):
            self._is_version_lost = True
            return True
        return False

    def _note(self, error: Exception) -> None:
        self.last_error = self._explanation(error)
        if self._client.is_closed:
            return  # its owner is stopping, and cancels this reflector next
        if isinstance(error, StatusError) and error.code in {403, 404}:
            self.refused.set()
        if self._settings.on_error is not None:
            self._settings.on_error()
        self._logger.warning("list or watch failed: %s", self.last_error, extra={"resource": str(self._resource)})

    def _explanation(self, error: Exception) -> str:
        """Describe a failure. For a kind that it lacks, kube-apiserver says no more than "404 page not found"."""
        if not (isinstance(error, StatusError) and error.code == 404):
            return one_sentence(error)
        return (
            f"the cluster does not serve the kind {self._resource.kind} in {self._resource.api_version} (404): "
            f"if it is a custom kind, install its CustomResourceDefinition {self._resource} with that version"
        )

    async def _pause(self) -> None:
        now = self._clock.monotonic()
        if now - self._backoff_used > self._settings.backoff_reset_seconds:
            self._backoff.reset()
        self._backoff_used = now
        await self._clock.sleep(self._backoff.next())
