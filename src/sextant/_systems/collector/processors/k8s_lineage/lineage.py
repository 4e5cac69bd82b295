"""Reparents each span about a Kubernetes object under the span of the API write that caused it."""

import asyncio
from collections import OrderedDict
from contextlib import suppress
from typing import Any, Final, NamedTuple

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.tracing import GENERATION, OBJECT_UID, OWNER_UID
from sextant._systems.collector.component import Config, Consumer, Duration, Level, Payload, Processor, Settings, Signal
from sextant._systems.collector.pdata.items import Attributes

_MAX_OBJECTS: Final = 20_000
_MAX_UID: Final = 64
_WAIT: Final = Duration(1)
_MAX_AGE: Final = Duration(300)


class LineageConfig(Config, frozen=True):
    """Configuration of ``k8s_lineage``.

    It sets how long a span waits for the API write that caused it, and how long a write can still be a parent.
    """

    wait: Duration = _WAIT
    max_age: Duration = _MAX_AGE


class _Write(NamedTuple):
    trace_id: bytes
    span_id: bytes
    start: int


class Lineage(Processor):
    """The ``k8s_lineage`` processor.

    It tracks each object's latest API write span, to use as the parent of later spans. Payloads without spans from the
    cluster's components pass through undecoded.
    """

    needs = Level.RAW

    def __init__(self, _signal: Signal, config: LineageConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._clock = settings.clock
        self._writes: OrderedDict[str, _Write] = OrderedDict()
        self._changed = asyncio.Condition()

    async def consume(self, payload: Payload) -> None:
        if OBJECT_UID.encode() in payload.data:
            message = payload.editable()
            spans = [span for group in message.resource_spans for scope in group.scope_spans for span in scope.spans]
            await self._join([span for span in spans if not span.parent_span_id and _uid(span, OBJECT_UID)])
            payload = payload.replaced(message)
        await self.next.consume(payload)

    async def _join(self, spans: list[Any]) -> None:
        orphans = []
        for span in sorted(spans, key=lambda span: span.start_time_unix_nano):
            if GENERATION in Attributes(span.attributes):
                self._adopt(span, OWNER_UID)
                self._remember(span)
            elif not self._adopt(span, OBJECT_UID):
                orphans.append(span)
        # A node's spans may overtake the API server's. Those whose cause never comes stay traces of their own.
        with suppress(TimeoutError):
            async with timeout(self._clock, self._config.wait), self._changed:
                self._changed.notify_all()
                while orphans := [span for span in orphans if not self._adopt(span, OBJECT_UID)]:
                    await self._changed.wait()

    def _adopt(self, span: Any, key: str) -> bool:
        """Reparent a span under the latest write to the object whose UID is in the attribute ``key``.

        Return whether such a write is known.
        """
        write = self._writes.get(_uid(span, key))
        if write is not None and span.start_time_unix_nano - write.start <= self._config.max_age * 1e9:
            span.trace_id, span.parent_span_id = write.trace_id, write.span_id
        return write is not None

    def _remember(self, span: Any) -> None:
        uid = _uid(span, OBJECT_UID)
        self._writes[uid] = _Write(span.trace_id, span.span_id, span.start_time_unix_nano)
        self._writes.move_to_end(uid)
        if len(self._writes) > _MAX_OBJECTS:
            self._writes.popitem(last=False)


def _uid(span: Any, key: str) -> str:
    return str(Attributes(span.attributes).get(key, ""))[:_MAX_UID]
