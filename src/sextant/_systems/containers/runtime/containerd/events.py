"""The event exchange, which is also the Events service."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
from collections.abc import AsyncGenerator, Callable

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._systems.containers.runtime.containerd.filters import matcher
from sextant._systems.containers.runtime.containerd.protocol import (
    Call,
    check_identifier,
    pack,
    timestamp,
    type_of,
    unpack,
)
from sextant._systems.containers.runtime.errors import InvalidArgumentError

_MAX_WAITING = 10_000


class Events:
    """Delivers events to subscribers, in order. A slow subscriber is disconnected rather than missing events."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._subscribers: dict[asyncio.Queue[JSONObject], Callable[[JSONMapping], bool]] = {}

    def publish(self, namespace: str, topic: str, event: JSONMapping) -> None:
        """Publish one of containerd's events. The topic tells its type: ``/tasks/exec-added`` is a TaskExecAdded."""
        _, subject, verb = topic.split("/")
        name = f"{subject.removesuffix('s')}-{verb}".title().replace("-", "").replace("Oom", "OOM")
        package = "containerd.services.images.v1" if subject == "images" else "containerd.events"
        self._deliver(self._envelope(namespace, topic, pack(f"{package}.{name}", event)))

    async def Publish(self, request: JSONObject, call: Call) -> JSONObject:
        envelope = self._envelope(call.namespace, request["topic"], request.get("event", {}))
        return await self.Forward({"envelope": envelope}, call)

    async def Forward(self, request: JSONObject, _: Call) -> JSONObject:
        envelope = request.get("envelope", {})
        if "timestamp" not in envelope:
            raise InvalidArgumentError("timestamp must be set on forwarded event")
        check_identifier(envelope["namespace"], "event envelope has invalid namespace")
        topic = envelope["topic"]
        if not topic.startswith("/"):
            raise InvalidArgumentError(f"envelope topic {quote(topic)}: must start with '/'")
        for component in topic[1:].split("/"):
            check_identifier(component, f"envelope topic {quote(topic)}")
        self._deliver(envelope)
        return {}

    async def Subscribe(self, request: JSONObject, _: Call) -> AsyncGenerator[JSONObject]:
        waiting: asyncio.Queue[JSONObject] = asyncio.Queue()
        self._subscribers[waiting] = matcher(request["filters"])
        try:
            while waiting in self._subscribers:
                yield await waiting.get()
        finally:
            self._subscribers.pop(waiting, None)
        raise GrpcError(Status.RESOURCE_EXHAUSTED, f"more than {_MAX_WAITING} events were not read")

    def _envelope(self, namespace: str, topic: str, packed: JSONObject) -> JSONObject:
        return {"timestamp": timestamp(self._clock.now()), "namespace": namespace, "topic": topic, "event": packed}

    def _deliver(self, envelope: JSONObject) -> None:
        packed = envelope.get("event", {})
        try:
            fields = unpack(packed, type_of(packed))
        except KeyError:  # a client's own type, whose fields no filter can name
            fields = {}
        for waiting, wants in list(self._subscribers.items()):
            if wants({**envelope, "event": fields}):
                waiting.put_nowait(envelope)
            if waiting.qsize() > _MAX_WAITING:
                del self._subscribers[waiting]
