"""Adapts a list function to a store: differences between successive listings become revisions and events.

Revisions start at the current time in microseconds, so those of an earlier process are expired and their clients
relist.
"""

import asyncio
import inspect
import logging
import uuid
from collections import deque
from collections.abc import AsyncIterable, Callable, Mapping
from typing import Any

import msgspec
import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._systems.etcd import engine
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode
from sextant._systems.kubernetes.apiserver.persistence.keys import object_key, resource_prefix
from sextant._systems.kubernetes.extension.group import ApiGroup, Source

_STATES_KEPT = 8  # for the later pages of a list
_log = logging.getLogger("sextant.extension")


async def call(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call an extension's handler without blocking the event loop. A plain function runs in a thread."""
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    result = await asyncio.to_thread(function, *arguments)
    return await result if inspect.isawaitable(result) else result


class Mirror:
    """A storage backend that mirrors the objects listed by an extension resource's handler functions.

    Those functions are never called concurrently.
    """

    def __init__(self, group: ApiGroup, source: Source[Any], clock: Clock) -> None:
        self._source = source
        self._clock = clock
        self._type = {"apiVersion": f"{group.name}/{group.version}", "kind": source.kind.__name__}
        self._prefix = resource_prefix(group.name, source.plural, built_in=False)
        self._revision = int(clock.now() * 1e6)
        self._values: dict[bytes, engine.KeyValue] = {}
        self._states = deque([(self._revision, self._values)], maxlen=_STATES_KEPT)
        # The metadata that the source does not keep itself.
        self._remembered: dict[bytes, JSONObject] = {}
        self._feed = _Feed(lambda: self._revision)
        self._feed.cancel()
        self._lock = asyncio.Lock()
        self._begun = self._finished = 0

    async def refresh(self) -> None:
        """Relist the source. Concurrent callers share one listing.

        Raises:
            StatusError: the one raised by the source, or 503 for other errors.

        """
        wanted = self._begun + 1
        async with self._lock:
            if self._finished >= wanted:
                return
            self._begun += 1
            try:
                found = dict(map(self._entry, await self._list()))
            except status.StatusError:
                raise
            except Exception as error:
                _log.exception("%s could not be listed", self._source.plural)
                raise status.service_unavailable(f"{self._source.plural} could not be listed") from error
            changed = {key: value for key, value in found.items() if self._differs(key, value)}
            self._commit({**changed, **dict.fromkeys(self._values.keys() - found.keys())})
            self._finished = self._begun

    async def _list(self) -> list[Any]:
        listed = await call(self._source.lister)
        if isinstance(listed, AsyncIterable):
            return [item async for item in listed]
        return listed if isinstance(listed, list) else await asyncio.to_thread(list, listed)

    async def range(self, request: engine.RangeRequest) -> engine.RangeResponse:
        if request.revision > self._revision:
            raise engine.FutureRevisionError
        values = dict(self._states).get(request.revision or self._revision)
        if values is None:
            raise engine.CompactedError(self._revision)
        end = request.range_end or request.key + b"\0"
        found = sorted(one for key, one in values.items() if request.key <= key < end)
        return engine.RangeResponse(self._revision, found[: request.limit or None], len(found))

    async def txn(self, request: engine.TxnRequest) -> engine.TxnResponse:
        """Run a single put or delete if its key is at the compared revision.

        Revision 0 means that the key is absent.
        """
        (compare,), (operation,) = request.compare, request.success
        async with self._lock:
            held = self._values.get(compare.key)
            if compare.operand != (held.mod_revision if held else 0):
                return engine.TxnResponse(self._revision, succeeded=False, responses=[])
            if isinstance(operation, engine.PutRequest):
                await self._write(self._source.saver, operation.value)
                self._remembered[compare.key] = orjson.loads(operation.value)["metadata"]
                self._commit({compare.key: operation.value})
            elif held is not None:
                await self._write(self._source.deleter, held.value)
                self._commit({compare.key: None})
            return engine.TxnResponse(self._revision, succeeded=True, responses=[])

    async def watch(self, request: engine.WatchRequest) -> engine.Watch:
        """Open a watch from the current revision. The only watcher is the watch cache."""
        if request.start_revision <= self._revision:
            raise engine.CompactedError(self._revision)
        self._feed = _Feed(lambda: self._revision)
        return self._feed

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> engine.LeaseStatus:
        raise engine.StoreError(f"a source has no leases (asked for {lease_id} with {ttl} s)")

    async def _write(self, function: Callable[[Any], Any] | None, value: bytes) -> None:
        if function is None:  # a deletion that waits for finalizers is a save
            raise status.bad_request(f"{self._source.plural} cannot be changed in this way")
        try:
            obj = msgspec.json.decode(value, type=self._source.kind)
        except msgspec.ValidationError as error:
            raise status.bad_request(str(error)) from error
        await call(function, obj)

    def _entry(self, item: Any) -> tuple[bytes, bytes]:
        document = {key: value for key, value in msgspec.to_builtins(item).items() if value is not None}
        own = document["metadata"]
        namespace = own.pop("namespace", "") or "default"
        if self._source.namespaced:
            own["namespace"] = namespace
        key = object_key(self._prefix, own.get("namespace", ""), own["name"])
        remembered = self._remembered.get(key)
        if remembered is None:
            uid = str(uuid.uuid5(uuid.NAMESPACE_URL, key.decode()))
            remembered = {"uid": uid, "creationTimestamp": meta.rfc3339(self._clock.now())}
        self._remembered[key] = {name: value for name, value in remembered.items() if name not in own}
        return key, encode({**document, **self._type, "metadata": remembered | own})

    def _differs(self, key: bytes, value: bytes) -> bool:
        held = self._values.get(key)
        return held is None or (held.value != value and orjson.loads(held.value) != orjson.loads(value))

    def _commit(self, changes: Mapping[bytes, bytes | None]) -> None:
        if not changes:
            return
        values, events = dict(self._values), []
        for key, value in changes.items():
            self._revision += 1
            entry = engine.KeyValue(key, value or b"", self._revision, self._revision, 1)
            events.append(engine.Event(engine.EventType.PUT if value else engine.EventType.DELETE, entry))
            if value:
                values[key] = entry
            else:
                del values[key], self._remembered[key]
        self._values = values
        self._states.append((self._revision, values))
        self._feed.send(events)


class _Feed:
    def __init__(self, revision: Callable[[], int]) -> None:
        self._revision = revision
        self._batches: asyncio.Queue[engine.WatchBatch | None] = asyncio.Queue()
        self._is_open = True

    def send(self, events: list[engine.Event]) -> None:
        if self._is_open:
            self._batches.put_nowait(engine.WatchBatch(self._revision(), events))

    async def next(self) -> engine.WatchBatch:
        batch = await self._batches.get()
        if batch is None:
            raise engine.WatchClosedError("the watch is cancelled")
        return batch

    def request_progress(self) -> None:
        self.send([])

    def cancel(self) -> None:
        self._is_open = False
        self._batches.put_nowait(None)
