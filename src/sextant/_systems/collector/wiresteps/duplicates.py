"""The ``log_dedup`` processor's work on each record. A field's path starts with ``body`` or ``attributes``."""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.pdata.wire_reader import key_of
from sextant._systems.collector.pdata.wire_writer import write_bytes, write_fixed64, write_int
from sextant._systems.collector.wireplan.attributes import Attributes, Pair, attributes_of
from sextant._systems.collector.wireplan.nodes import RESOURCE, SCOPE, Cursor, Node, Predicate
from sextant._systems.collector.wireplan.views import View
from sextant._systems.collector.wiresteps.identities import map_identity, write_value_identity

_RECORD_OVERHEAD: Final = 500
_RESOURCES: Final = 0x0A
_SCOPES: Final = 0x12
_RECORDS: Final = 0x12
_SCOPE_NAME: Final = 0x0A
_SCOPE_VERSION: Final = 0x12
_TIME: Final = 0x09
_OBSERVED_TIME: Final = 0x59
_SEVERITY_NUMBER: Final = 0x10
_SEVERITY_TEXT: Final = 0x1A
_ATTRIBUTES: Final = 0x32
_FIELD_INDEX: Final = 0x08
_FIRST_OBSERVED: Final = key_of("first_observed_timestamp")
_LAST_OBSERVED: Final = key_of("last_observed_timestamp")


@final
class RecordKey(Node):
    """Removes the ``excluded`` fields from a record, and gives the bytes that identify it."""

    def __init__(self, included: list[list[str]], excluded: list[list[str]]) -> None:
        self._included = included
        self._excluded = excluded

    def get(self, cursor: Cursor) -> object:
        record = cursor.item
        for path in self._excluded:
            if path[0] == "body":
                _remove_within(record.body(), path, 1)
            elif len(path) > 1:
                _remove(record.attributes(), path, 1)
            else:
                record.attributes().replace(Attributes())
        out = BytesWriter()
        for index, path in enumerate(self._included):
            if len(path) == 1:
                write_bytes(out, _ATTRIBUTES, map_identity(record.attributes().pairs()))
            elif (pair := _find(record, path)) is not None:
                write_int(out, _FIELD_INDEX, index)
                write_value_identity(out, pair)
        if not len(out):
            write_int(out, _SEVERITY_NUMBER, record.enum(_SEVERITY_NUMBER))
            write_bytes(out, _SEVERITY_TEXT, record.binary(_SEVERITY_TEXT))
            write_bytes(out, _ATTRIBUTES, map_identity(record.attributes().pairs()))
            write_value_identity(out, record.body())
        return out.getvalue()


def _find(record: View, path: list[str]) -> Pair | None:
    is_in_body = path[0] == "body"
    pair = record.body() if is_in_body else record.lookup(key_of(path[1]))
    for name in path[1 if is_in_body else 2 :]:
        if pair is None or not pair.is_map():
            return None
        pair = (pair.opened() or attributes_of(pair.get())).find(key_of(name))
    return pair


def _remove(attributes: Attributes, path: list[str], depth: i64) -> None:
    key = key_of(path[depth])
    if depth + 1 == len(path):
        attributes.remove(key)
    else:
        _remove_within(attributes.find(key), path, depth + 1)


def _remove_within(pair: Pair | None, path: list[str], depth: i64) -> None:
    if pair is None or not pair.is_map():
        return
    inner = pair.editable()
    if inner is not None:
        _remove(inner, path, depth)
    else:
        copy = attributes_of(pair.get())
        _remove(copy, path, depth)
        pair.set(copy.to_map())


@final
class _Record:
    """The first of equal records, and the seconds in which the first and the last arrived."""

    def __init__(self, data: bytes, now: int) -> None:
        self.data = data
        self.first_seen = now
        self.last_seen = now
        self.count = 0


@final
class _Scope:
    """The records that are held for the cursor's resource and scope."""

    def __init__(self, cursor: Cursor) -> None:
        self.resource_frame = cursor.resource_group.frame()
        self.frame = cursor.scope_group.frame()
        self.layout = cursor.item.layout
        self.records: dict[object, _Record] = {}


@final
class HeldRecords:
    """The distinct records of one client. ``size`` estimates their memory."""

    def __init__(self) -> None:
        self.count = 0
        self.size = 0
        self._resources: dict[bytes, dict[object, _Scope]] = {}

    def scope_at(self, cursor: Cursor) -> _Scope:
        resource_key = map_identity(cursor.attributes(RESOURCE).pairs())
        scopes = self._resources.setdefault(resource_key, {})
        head = cursor.view(SCOPE)
        key = (head.binary(_SCOPE_NAME), head.binary(_SCOPE_VERSION), map_identity(head.attributes().pairs()))
        scope = scopes.get(key)
        if scope is None:
            scope = scopes[key] = _Scope(cursor)
            self.size += 2 * (len(scope.resource_frame) + len(scope.frame))  # the keys are as large
        return scope

    def add(self, scope: _Scope, key: bytes, item: View, now: int) -> None:
        record = scope.records.get(key)
        if record is None:
            record = scope.records[key] = _Record(item.encoded(), now)
            self.count += 1
            self.size += len(key) + len(record.data) + _RECORD_OVERHEAD
        record.last_seen = now
        record.count += 1

    def drain(self, count_key: str, nanoseconds: int, time_text: Callable[[int], str]) -> bytes:
        """Return the records as a request, with their counts and times, and forget them."""
        times = BytesWriter()
        write_fixed64(times, _TIME, nanoseconds)
        write_fixed64(times, _OBSERVED_TIME, nanoseconds)
        request = BytesWriter()
        for scopes in self._resources.values():
            resource = BytesWriter()
            resource.write(next(iter(scopes.values())).resource_frame)
            for scope in scopes.values():
                write_bytes(resource, _SCOPES, _drain_scope(scope, count_key, times.getvalue(), time_text))
            write_bytes(request, _RESOURCES, resource.getvalue())
        return request.getvalue()


def _drain_scope(scope: _Scope, count_key: str, times: bytes, time_text: Callable[[int], str]) -> bytes:
    out = BytesWriter()
    out.write(scope.frame)
    for key in list(scope.records):
        checkpoint()
        record = scope.records.pop(key)
        view = View(scope.layout, record.data, -1, 0, len(record.data))
        view.replace_field(_TIME, times, _OBSERVED_TIME)
        attributes = view.attributes()
        attributes.entry(key_of(count_key)).set(record.count)
        attributes.entry(_FIRST_OBSERVED).set(time_text(record.first_seen))
        attributes.entry(_LAST_OBSERVED).set(time_text(record.last_seen))
        write_bytes(out, _RECORDS, view.encoded())
    return out.getvalue()


@final
class HoldBack(Predicate):
    """Adds the records of one payload that meet the ``condition`` to ``held``. It is true for them, and at a fault."""

    def __init__(
        self, condition: Node | None, key: Node, held: HeldRecords, now: int, on_error: Callable[[Exception], None]
    ) -> None:
        self._condition = condition
        self._key = key
        self._held = held
        self._now = now
        self._on_error = on_error
        self._scopes: dict[View, _Scope] = {}

    def test(self, cursor: Cursor) -> bool:
        try:
            if self._condition is not None and not self._condition.test(cursor):
                return False
            key = self._key.get(cursor)
            assert isinstance(key, bytes)
            scope = self._scopes.get(cursor.scope_group)
            if scope is None:
                scope = self._scopes[cursor.scope_group] = self._held.scope_at(cursor)
            self._held.add(scope, key, cursor.item, self._now)
        except Exception as error:  # noqa: BLE001 - the processor decides
            self._on_error(error)
        return True
