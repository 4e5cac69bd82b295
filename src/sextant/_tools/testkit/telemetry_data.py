"""Telemetry as plain dicts, for writing a component's input and comparing its output in tests.

::

    stage = processor("attributes", "actions: [{key: a, value: 1, action: insert}]", Signal.LOGS, sink)
    await stage.consume(payload(Signal.LOGS, [{"body": "hello"}], resource={"service.name": "shop"}))
    assert items(sink.payloads[0]) == [{"body": "hello", "attributes": {"a": 1}}]

Field names are those of the OTLP messages. Attributes and other values are plain Python values, and ids are
hexadecimal. Fields with default values are omitted.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.component import (
    CONNECTOR,
    EXPORTER,
    PROCESSOR,
    RECEIVER,
    Consumer,
    Payload,
    Settings,
    Signal,
    Stage,
)
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.confmap.documents import as_map, read_document
from sextant._systems.collector.ottl.values import Map, get_value, raw, set_map, set_value
from sextant._systems.collector.ottl.walk import ITEMS, RESOURCES, SCOPES
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._tools.testkit.telemetry import Sink, settings_for

_ANY: Final = AnyValue.DESCRIPTOR.full_name
_PAIR: Final = KeyValue.DESCRIPTOR.full_name


def fill(message: Any, values: Mapping[str, Any]) -> Any:
    """Set the fields of an OTLP protobuf message from a plain dict."""
    for name, value in values.items():
        field = message.DESCRIPTOR.fields_by_name[name]
        inner = field.message_type
        if inner is None:
            if isinstance(value, list):
                getattr(message, name).extend(value)
            else:
                setattr(message, name, bytes.fromhex(value) if field.type == field.TYPE_BYTES else value)
        elif inner.full_name == _PAIR:
            set_map(Map(getattr(message, name)), dict(value))
        elif inner.full_name == _ANY:
            set_value(getattr(message, name), value)
        elif isinstance(value, list):
            for item in value:
                fill(getattr(message, name).add(), item)
        else:
            getattr(message, name).SetInParent()
            fill(getattr(message, name), value)
    return message


def plain(message: Any) -> dict[str, Any]:
    """Convert an OTLP protobuf message to a plain dict."""
    result: dict[str, Any] = {}
    for field, value in message.ListFields():
        inner = field.message_type
        if inner is None:
            is_list = not isinstance(value, str | bytes | int | float)
            result[field.name] = list(value) if is_list else value.hex() if isinstance(value, bytes) else value
        elif inner.full_name == _PAIR:
            result[field.name] = raw(Map(value))
        elif inner.full_name == _ANY:
            result[field.name] = raw(get_value(value))
        elif hasattr(value, "ListFields"):
            result[field.name] = plain(value)
        else:
            result[field.name] = [plain(item) for item in value]
    return result


def payload(
    signal: Signal,
    items: Iterable[Mapping[str, Any]],
    resource: Mapping[str, Any] | None = None,
    scope: Mapping[str, Any] | None = None,
) -> Payload:
    """Build a payload from spans, metrics or log records given as dicts, under a single resource and scope."""
    inner = {ITEMS[signal]: list(items)} | ({"scope": scope} if scope else {})
    outer = {SCOPES[signal]: [inner]} | ({"resource": {"attributes": resource}} if resource else {})
    return Payload.of(signal, fill(MESSAGE_TYPES[signal](), {RESOURCES[signal]: [outer]}))


def items(given: Payload) -> list[dict[str, Any]]:
    """Return all spans, metrics or log records of a payload."""
    signal = given.signal
    return [
        plain(item)
        for resource in getattr(given.message(), RESOURCES[signal])
        for scope in getattr(resource, SCOPES[signal])
        for item in getattr(scope, ITEMS[signal])
    ]


def resources(given: Payload) -> list[dict[str, Any]]:
    """Return the attributes of all resources of a payload."""
    return [raw(Map(group.resource.attributes)) for group in getattr(given.message(), RESOURCES[given.signal])]


def configured(kind: str, type_: str, config: str) -> tuple[Any, Any]:
    """Return the factory of a built-in collector component, and its configuration decoded from YAML.

    ``kind`` is the component kind, such as receiver, and ``type_`` its type name, such as "otlp".
    """
    factory = Registry(BUILTIN_FACTORIES).get(kind, type_)
    return factory, decode(as_map(read_document(config)), factory.config)  # type: ignore[attr-defined]


def processor(
    type_: str,
    config: str,
    signal: Signal,
    next_: Consumer,
    clock: Clock | None = None,
    settings: Settings | None = None,
) -> Stage:
    """Build the built-in processor ``type_`` for ``signal`` from its YAML ``config``.

    It passes its output to the consumer ``next_``. Without ``settings``, test settings that use ``clock`` are created.
    """
    factory, values = configured(PROCESSOR, type_, config)
    given = settings or settings_for(type_, clock=clock, pipeline=signal)
    stage: Stage = factory.create(values, {"signal": signal, "settings": given, "next": next_})
    return stage


class PipelineSinks(Sink):
    """A connector's downstream pipelines, with one sink each. Payloads sent to all of them are also recorded here."""

    def __init__(self, *pipelines: str) -> None:
        super().__init__()
        self.sinks = {name: Sink() for name in pipelines}

    @property
    def pipelines(self) -> tuple[str, ...]:
        return tuple(self.sinks)

    def to(self, *pipelines: str) -> Consumer:
        for name in pipelines:
            if name not in self.sinks:
                raise ValueError(f"no pipeline {name}")
        return _Several([self.sinks[name] for name in pipelines])


class _Several(Sink):
    def __init__(self, sinks: list[Sink]) -> None:
        super().__init__()
        self._sinks = sinks

    async def consume(self, payload: Payload) -> None:
        for sink in self._sinks:
            await sink.consume(payload.shared())


def connector(
    type_: str,
    config: str,
    source: Signal,
    target: Signal,
    next_: PipelineSinks,
    settings: Settings | None = None,
) -> Stage:
    """Build the built-in connector ``type_`` from its YAML ``config``.

    It consumes the signal ``source`` and emits the signal ``target`` to ``next_``, its downstream pipelines.
    """
    factory, values = configured(CONNECTOR, type_, config)
    given = {"source": source, "signal": target, "settings": settings or settings_for(type_), "next": next_}
    stage: Stage = factory.create(values, given)
    return stage


def receiver(type_: str, config: str, next_: Mapping[Signal, Consumer], settings: Settings | None = None) -> Any:
    """Build the built-in receiver ``type_`` from its YAML ``config``. ``next_`` maps each signal to its consumer."""
    factory, values = configured(RECEIVER, type_, config)
    return factory.create(values, {"settings": settings or settings_for(type_), "next": next_})


def exporter(type_: str, config: str, settings: Settings | None = None) -> Stage:
    """Build a built-in exporter from its configuration in YAML."""
    factory, values = configured(EXPORTER, type_, config)
    stage: Stage = factory.create(values, {"settings": settings or settings_for(type_)})
    return stage
