"""The event recorder, with deduplication, aggregation and rate limiting.

A repeated event increments the first one's count, similar events are combined, and each object is rate limited after a
burst. Events may be dropped, but recording never blocks the caller. Upstream counterpart: client-go ``tools/record``.
"""

import asyncio
import logging
import random
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from typing import Literal

from sextant._shared.foundation.concurrency.token_bucket import TokenBucket
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CORE_EVENTS
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

type EventType = Literal["Normal", "Warning"]

MAX_MESSAGE = 1024
SIMILAR_LIMIT = 10
SIMILAR_SECONDS = 600.0
SPAM_BURST = 25
SPAM_PER_SECOND = 1 / 300
REMEMBERED = 4096
QUEUE_LIMIT = 1000
BATCH = 16
"""Events about different objects are written concurrently, up to this many, so that they share the store's commits."""
_EVENT_TTL_SECONDS = 3600.0
"""The API server's default. An Event that was not repeated for so long is gone."""


@dataclass(slots=True)
class _Similar:
    messages: set[str] = field(default_factory=set)
    last: float = 0.0


@dataclass(slots=True)
class _Sent:
    name: str
    count: int
    first: str


class _Recent[Key, Value]:
    """Up to ``REMEMBERED`` entries. Those not put for ``seconds`` go too, as most are about objects that are gone."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._entries: OrderedDict[Key, tuple[float, Value]] = OrderedDict()

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: Key) -> Value | None:
        entry = self._entries.get(key)
        return None if entry is None else entry[1]

    def put(self, key: Key, value: Value, now: float) -> None:
        entries = self._entries
        entries[key] = (now + self._seconds, value)
        entries.move_to_end(key)
        while len(entries) > REMEMBERED or next(iter(entries.values()))[0] < now:
            entries.popitem(last=False)


class EventCorrelator:
    """Deduplicates, aggregates and rate limits events. It does no I/O; the caller passes the time."""

    def __init__(self) -> None:
        self._buckets: _Recent[str, TokenBucket] = _Recent(_EVENT_TTL_SECONDS)
        self._similar: _Recent[str, _Similar] = _Recent(SIMILAR_SECONDS)

    def admit(self, source: str, now: float) -> bool:
        """Apply the event spam filter: whether ``source`` (component and object) may send another event.

        The limit is a burst of 25, then one every five minutes.
        """
        bucket = self._buckets.get(source) or TokenBucket(SPAM_BURST, SPAM_PER_SECOND, now)
        self._buckets.put(source, bucket, now)
        return bucket.take(now)

    def message(self, group: str, message: str, now: float) -> str:
        """Aggregate similar events: return the message to record for an event.

        ``group`` is the key shared by similar events. The result is ``message``, or a combined message once the group
        has too many distinct ones.
        """
        similar = self._similar.get(group) or _Similar()
        self._similar.put(group, similar, now)
        if now - similar.last > SIMILAR_SECONDS:
            similar.messages.clear()
        similar.last = now
        similar.messages.add(message)
        if len(similar.messages) < SIMILAR_LIMIT:
            return message
        similar.messages.pop()
        return f"(combined from similar events): {message}"


class EventRecorder:
    """Records Kubernetes Events without blocking. ``run`` writes them to the API server in the background."""

    def __init__(self, client: RestClient, component: str, *, host: str = "", rng: random.Random | None = None) -> None:
        self._client = client
        self._clock = client.clock
        self._component = component
        self._host = host
        self._rng = rng or random.Random()  # noqa: S311 - a name, no secret
        self._correlator = EventCorrelator()
        self._queue: deque[JSONObject] = deque(maxlen=QUEUE_LIMIT)
        self._wake = asyncio.Event()
        self._sent: _Recent[tuple[str, ...], _Sent] = _Recent(_EVENT_TTL_SECONDS)
        self._logger = logging.getLogger("sextant.client.events")

    def normal(self, obj: JSONObject, reason: str, message: str) -> None:
        self.event(obj, "Normal", reason, message)

    def warning(self, obj: JSONObject, reason: str, message: str) -> None:
        self.event(obj, "Warning", reason, message)

    def event(
        self, obj: JSONObject, kind: EventType, reason: str, message: str, *, has_own_limit: bool = False
    ) -> None:
        """Record an event about ``obj``, which is an object or an object reference with kind and name.

        With ``has_own_limit``, events with other reasons do not count against its rate limit.
        """
        now = self._clock.now()
        reference = reference_to(obj)
        place = "/".join([self._component, *(reference.get(key, "") for key in ("kind", "namespace", "name", "uid"))])
        if not self._correlator.admit(f"{place}/{reason}" if has_own_limit else place, now):
            return
        text = self._correlator.message(f"{place}/{kind}/{reason}", message[:MAX_MESSAGE], now)
        source = {"component": self._component} | ({"host": self._host} if self._host else {})
        stamp = rfc3339(now)
        self._queue.append(
            {
                "apiVersion": "v1",
                "kind": "Event",
                "metadata": {"namespace": reference.get("namespace") or "default"},
                "involvedObject": reference,
                "type": kind,
                "reason": reason,
                "message": text,
                "source": source,
                "reportingComponent": self._component,
                "reportingInstance": self._host,
                "firstTimestamp": stamp,
                "lastTimestamp": stamp,
                "count": 1,
            }
        )
        self._wake.set()

    async def run(self) -> None:
        """Write recorded events until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self.flush()

    async def flush(self) -> None:
        """Write the events recorded so far. Events that the server rejects are logged and dropped."""
        while self._queue:
            by_object: dict[tuple[str, ...], list[JSONObject]] = {}
            for _ in range(min(BATCH, len(self._queue))):
                event = self._queue.popleft()
                involved = tuple(event["involvedObject"].get(key, "") for key in ("kind", "namespace", "name"))
                by_object.setdefault(involved, []).append(event)
            await asyncio.gather(*map(self._write_in_order, by_object.values()))

    async def _write_in_order(self, events: list[JSONObject]) -> None:
        for event in events:
            try:
                await self._write(event)
            except (StatusError, TransportError, TimeoutError) as exc:
                self._logger.info("event dropped: %s", exc, extra={"reason": event["reason"]})

    async def _write(self, event: JSONObject) -> None:
        involved = event["involvedObject"]
        identity = (
            *(involved.get(key, "") for key in ("kind", "namespace", "name", "uid", "fieldPath")),
            *(event[key] for key in ("type", "reason", "message")),
        )
        known = self._sent.get(identity)
        if known is not None and await self._repeat(event, known):
            self._sent.put(identity, known, self._clock.now())
            return
        name = f"{involved['name']}.{self._rng.getrandbits(64):016x}"
        event["metadata"]["name"] = name
        await self._client.create(CORE_EVENTS, event)
        self._sent.put(identity, _Sent(name, 1, event["firstTimestamp"]), self._clock.now())

    async def _repeat(self, event: JSONObject, known: _Sent) -> bool:
        """Record a repeat of ``event`` by incrementing the count of the Event ``known``, which was written earlier.

        Returns False if that Event no longer exists.
        """
        patch = {"count": known.count + 1, "lastTimestamp": event["lastTimestamp"], "message": event["message"]}
        try:
            await self._client.patch(CORE_EVENTS, known.name, patch, event["metadata"]["namespace"])
        except StatusError as exc:
            if is_not_found(exc):
                return False
            raise
        known.count += 1
        return True


def reference_to(obj: JSONObject) -> JSONObject:
    """Return the ObjectReference of an object; a reference is returned as it is."""
    metadata = obj.get("metadata")
    if metadata is None:
        return obj
    reference = {
        "kind": obj.get("kind", ""),
        "apiVersion": obj.get("apiVersion", ""),
        "namespace": metadata.get("namespace", ""),
        "name": metadata["name"],
        "uid": metadata.get("uid", ""),
        "resourceVersion": metadata.get("resourceVersion", ""),
    }
    return {key: value for key, value in reference.items() if value}
