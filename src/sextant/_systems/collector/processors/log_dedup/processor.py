"""The ``log_dedup`` processor."""

import asyncio
from datetime import datetime
from functools import cache, partial
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValueList

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._systems.collector.component import Consumer, Level, Payload, PermanentError, Processor, Settings, Signal
from sextant._systems.collector.isolation import Faults, send_detached
from sextant._systems.collector.ottl.conditions import read_conditions
from sextant._systems.collector.ottl.functions.standard import _is_extended, converters_for
from sextant._systems.collector.ottl.functions.zones import zone_named
from sextant._systems.collector.ottl.paths.client_metadata import SENDER
from sextant._systems.collector.ottl.statements import ErrorMode
from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.identity import identity
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.processors.log_dedup.config import LogDedupConfig, path_of
from sextant._systems.collector.processors.ottl_environment import environment
from sextant._systems.collector.slicing import Sliced
from sextant._systems.collector.wireplan.compiler import Planner
from sextant._systems.collector.wireplan.nodes import ITEM, Closure, Cursor, Node
from sextant._systems.collector.wireplan.steps import Drop, run_steps
from sextant._systems.collector.wireplan.views import PayloadView
from sextant._systems.collector.wiresteps.duplicates import HeldRecords, HoldBack, RecordKey
from sextant._systems.collector.wiresteps.fallback import decoded_context, planned

MAX_HELD_BYTES: Final = 64 << 20


class LogDedup(Processor, Sliced):
    """Counts equal log records, and passes one of each on at an interval."""

    needs = Level.COUNT

    def __init__(self, _: Signal, config: LogDedupConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        surroundings = environment(settings.clock)
        self._conditions = read_conditions("log", config.conditions, surroundings, ErrorMode.IGNORE, settings.logger)
        self._included = [path_of(text) for text in config.include_fields]
        self._excluded = [path_of(text) for text in config.exclude_fields]
        self._condition: Node | None = None
        if config.conditions:
            node = planned(Planner(converters_for, surroundings), "log", self._conditions, settings.logger)
            self._condition = node or Closure(lambda cursor: self._conditions.matches(decoded_context(cursor, "log")))
        self._record_key = (
            RecordKey(self._included, self._excluded) if prefers_encoded() else Closure(self._decoded_key)
        )
        self._held: dict[tuple[tuple[str, tuple[str, ...]], ...], HeldRecords] = {}
        self._size = 0
        self._turn = asyncio.Lock()

    async def start(self, host: Host) -> None:
        host.spawn(self._export_on(), name="interval")

    async def stop(self) -> None:
        await self.export()

    async def consume(self, payload: Payload) -> None:
        try:
            await self._run_stateful(partial(self._hold_back, payload), self.next, is_long=self._is_long(payload))
        finally:
            if self._size > MAX_HELD_BYTES:
                await self.export()

    def _hold_back(self, payload: Payload) -> Payload | None:
        SENDER.set(payload.client)
        view = PayloadView("logs", payload.parts)
        held = self._held_for(payload.client)
        size_before = held.size
        with Faults(self._settings.logger) as faults:
            hold_back = HoldBack(self._condition, self._record_key, held, int(self._settings.clock.now()), faults.add)
            run_steps([Drop({ITEM: hold_back})], view, payload.client)
        self._size += held.size - size_before
        return Payload(Signal.LOGS, view.parts(), payload.client, counts=view.counts()) if view.requests else None

    def _may_run_user_code(self) -> bool:
        return super()._may_run_user_code() or _is_extended()

    def _held_for(self, client: Client) -> HeldRecords:
        names = (key.lower() for key in self._config.metadata_keys)
        key = tuple((name, client.metadata[name]) for name in names if name in client.metadata)
        if key not in self._held:
            if 0 < self._config.metadata_cardinality_limit <= len(self._held):
                raise PermanentError("too many metadata combinations: see metadata_cardinality_limit")
            self._held[key] = HeldRecords()
        return self._held[key]

    def _decoded_key(self, cursor: Cursor) -> bytes:
        """Do the work of ``RecordKey`` on the decoded record."""
        key = self._key(cursor.log)
        if self._excluded:
            cursor.item.mark_decoded()
        return key

    def _key(self, record: Any) -> bytes:
        """Remove the excluded fields from a record, and return what identifies it."""
        for path in self._excluded:
            if path == ["attributes"]:
                del record.attributes[:]
            else:
                _parent(record, path).remove(path[-1])
        whole = AnyValue(kvlist_value=KeyValueList(values=record.attributes))
        values = [_parent(record, path).find(path[-1]) if len(path) > 1 else whole for path in self._included]
        if any(value is not None for value in values):
            return identity([], *("" if value is None else _canonical(value) for value in values))
        return identity([], _canonical(whole), _canonical(record.body), record.severity_number, record.severity_text)

    async def _export_on(self) -> None:
        async for attempt in every(
            self._config.interval, "deduplicated log export", self._settings.clock, self._settings.logger
        ):
            with attempt:
                await self.export()

    async def export(self) -> None:
        """Pass on everything that is held. What the pipeline refuses is logged and lost."""
        await self._see_through(self._send_held())

    async def _send_held(self) -> None:
        async with self._turn:
            records = sum(held.count for held in self._held.values())
            for payload in await self._run_on_state(self._take_held, records):
                await send_detached(self._outlet(self.next), payload, self._settings.logger, "Failed to consume logs")

    def _take_held(self) -> list[Payload]:
        held, self._held, self._size = self._held, {}, 0
        now = int(self._settings.clock.now() * 1e9)
        time_text = cache(self._time_text)
        payloads = []
        for metadata, records in held.items():
            if records.count:
                request = records.drain(self._config.log_count_attribute, now, time_text)
                payloads.append(
                    Payload(Signal.LOGS, [request], Client(metadata=dict(metadata)), counts=[records.count])
                )
        return payloads

    def _time_text(self, seconds: int) -> str:
        return datetime.fromtimestamp(seconds, zone_named(self._config.timezone)).isoformat().replace("+00:00", "Z")


def _parent(record: Any, path: list[str]) -> Map:
    """Return the map that holds the last key of ``path``, or an empty one if the record has no such map."""
    found = Map(record.attributes if path[0] == "attributes" else record.body.kvlist_value.values)
    for key in path[1:-1]:
        value = found.find(key)
        found = Map() if value is None else Map(value.kvlist_value.values)
    return found


def _canonical(value: Any) -> str:
    """Return a text that is equal for equal values, in whatever order the keys of their maps are."""
    if value.HasField("kvlist_value"):
        return repr(sorted((pair.key, identity([], _canonical(pair.value))) for pair in value.kvlist_value.values))
    return str(value.SerializeToString(deterministic=True).hex())
