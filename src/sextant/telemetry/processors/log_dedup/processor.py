"""The ``log_dedup`` processor."""

import asyncio
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValueList
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from sextant.foundation._timeslices import with_checkpoints
from sextant.foundation.component import Host
from sextant.telemetry._slicing import Sliced, clear_with_checkpoints
from sextant.telemetry.component import Consumer, Payload, PermanentError, Processor, Settings, Signal
from sextant.telemetry.isolation import Faults, send_detached
from sextant.telemetry.ottl.conditions import read_conditions
from sextant.telemetry.ottl.context import Context
from sextant.telemetry.ottl.functions.standard import _is_extended
from sextant.telemetry.ottl.functions.zones import zone_named
from sextant.telemetry.ottl.paths.client_metadata import SENDER
from sextant.telemetry.ottl.statements import ErrorMode
from sextant.telemetry.ottl.values import Map
from sextant.telemetry.ottl.walk import remove_if
from sextant.telemetry.pdata.identity import identity
from sextant.telemetry.pdata.payload import Client
from sextant.telemetry.processors.log_dedup.config import LogDedupConfig, path_of
from sextant.telemetry.processors.ottl_environment import environment

MAX_HELD_BYTES: Final = 64 << 20
_RECORD_OVERHEAD: Final = 500


@dataclass(slots=True)
class _Count:
    record: Any
    first: float
    last: float
    number: int = 0


@dataclass(slots=True)
class _Held:
    """The first of each kind of record from one client, in the message that they will leave in."""

    message: LogsData = field(default_factory=LogsData)
    scopes: dict[bytes, Any] = field(default_factory=dict)
    counts: dict[bytes, _Count] = field(default_factory=dict)


class LogDedup(Processor, Sliced):
    """Counts equal log records, and passes one of each on at an interval."""

    def __init__(self, _: Signal, config: LogDedupConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        surroundings = environment(settings.clock)
        self._conditions = read_conditions("log", config.conditions, surroundings, ErrorMode.IGNORE, settings.logger)
        self._included = [path_of(text) for text in config.include_fields]
        self._excluded = [path_of(text) for text in config.exclude_fields]
        self._held: dict[tuple[tuple[str, tuple[str, ...]], ...], _Held] = {}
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
        message, held, now = payload.editable(), self._held_for(payload.client), self._settings.clock.now()
        with Faults(self._settings.logger) as faults:

            def takes_resource(holder: Any) -> bool:
                remove_if(holder.scope_logs, faults.or_faulty(partial(self._takes_scope, held, now, faults, holder)))
                return not holder.scope_logs

            remove_if(message.resource_logs, takes_resource)
        return payload.replaced(message) if message.resource_logs else None

    def _may_run_user_code(self) -> bool:
        return super()._may_run_user_code() or _is_extended()

    def _held_for(self, client: Client) -> _Held:
        names = (key.lower() for key in self._config.metadata_keys)
        key = tuple((name, client.metadata[name]) for name in names if name in client.metadata)
        if key not in self._held:
            if 0 < self._config.metadata_cardinality_limit <= len(self._held):
                raise PermanentError("too many metadata combinations: see metadata_cardinality_limit")
            self._held[key] = _Held()
        return self._held[key]

    def _takes_scope(self, held: _Held, now: float, faults: Faults, holder: Any, scoped: Any) -> bool:
        """Count and remove the records of a scope that meet the conditions. Return whether none is left."""
        scope, outer = scoped.scope, Context(holder, scoped)
        place = identity(holder.resource.attributes) + identity(scope.attributes, scope.name, scope.version)

        def takes(record: Any) -> bool:
            if self._config.conditions:
                context = outer.inner()
                context.log = record
                if not self._conditions.matches(context):
                    return False
            key = place + self._key(record)
            if key not in held.counts:
                if place not in held.scopes:
                    into = held.message.resource_logs.add(resource=holder.resource, schema_url=holder.schema_url)
                    held.scopes[place] = into.scope_logs.add(scope=scope, schema_url=scoped.schema_url)
                    self._size += into.ByteSize()
                held.scopes[place].log_records.append(record)
                held.counts[key] = _Count(held.scopes[place].log_records[-1], now, now)
                self._size += record.ByteSize() + _RECORD_OVERHEAD
            held.counts[key].last = now
            held.counts[key].number += 1
            return True

        remove_if(scoped.log_records, faults.or_faulty(takes))
        return not scoped.log_records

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
        while True:
            await self._settings.clock.sleep(self._config.interval)
            await self.export()

    async def export(self) -> None:
        """Pass on everything that is held. What the pipeline refuses is logged and lost."""
        await self._see_through(self._send_held())

    async def _send_held(self) -> None:
        async with self._turn:
            records = sum(len(held.counts) for held in self._held.values())
            for payload in await self._run_on_state(self._take_held, records):
                await send_detached(self._outlet(self.next), payload, self._settings.logger, "Failed to consume logs")

    def _take_held(self) -> list[Payload]:
        held, self._held, self._size = self._held, {}, 0
        payloads = []
        for metadata, one in held.items():
            if not one.counts:
                continue
            for count in with_checkpoints(one.counts.values()):
                self._write_count(count)
            clear_with_checkpoints(one.counts)
            payloads.append(Payload.of(Signal.LOGS, one.message, Client(metadata=dict(metadata))))
        return payloads

    def _write_count(self, count: _Count) -> None:
        record, zone = count.record, zone_named(self._config.timezone)
        record.time_unix_nano = record.observed_time_unix_nano = int(self._settings.clock.now() * 1e9)
        attributes = Map(record.attributes)
        attributes.put(self._config.log_count_attribute, count.number)
        for name, time in (("first", count.first), ("last", count.last)):
            text = datetime.fromtimestamp(int(time), zone).isoformat().replace("+00:00", "Z")
            attributes.put(f"{name}_observed_timestamp", text)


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
