"""Test helpers for telemetry components: settings, sinks and sample payloads.

::

    sink = Sink()
    stage = build(Signal.TRACES, MyConfig(), settings_for("mine"), sink)
    await stage.consume(Payload.of(Signal.TRACES, trace_pb2.TracesData(...)))
    assert sink.payloads[0].item_count == 2
"""

import logging
from collections.abc import Mapping
from typing import Any

from opentelemetry.proto.trace.v1 import trace_pb2

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._systems.collector.component import ComponentID, Level, Payload, Settings, Signal
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.pdata.items import Item


class Sink:
    """A test consumer that records the telemetry payloads it receives.

    While ``error`` is set, it raises that instead.
    """

    mutates = False
    needs = Level.RAW

    def __init__(self) -> None:
        self.payloads: list[Payload] = []
        self.error: Exception | None = None

    async def consume(self, payload: Payload) -> None:
        if self.error is not None:
            raise self.error
        self.payloads.append(payload)


class GivenExtensions:
    """The collector extensions that a test supplies to a component, by component id."""

    def __init__(self, extensions: Mapping[str, Any] | None = None) -> None:
        self._extensions = dict(extensions or {})

    def get[E](self, id_: str, kind: type[E]) -> E:
        found = self._extensions.get(id_)
        if not isinstance(found, kind):
            raise ConfigError(f"extension {id_!r} is not a {kind.__name__}")
        return found


def settings_for(
    id_: str,
    *,
    clock: Clock | None = None,
    instruments: Instruments | None = None,
    extensions: Mapping[str, Any] | None = None,
    pipeline: str = "traces",
) -> Settings:
    """Return the ``Settings`` that the collector would pass to the component ``id_``, such as "batch/2".

    ``instruments`` collects its self-metrics, ``extensions`` holds the extensions that it may look up, by id, and
    ``pipeline`` is the signal of its pipeline.
    """
    return Settings(
        ComponentID.parse(id_),
        logging.getLogger(f"sextant.telemetry.{id_}"),
        clock or SystemClock(),
        (instruments or Instruments()).meter(),
        GivenExtensions(extensions),
        frozenset(Signal),
        pipeline=pipeline,
    )


def counted(instruments: Instruments) -> dict[str, float]:
    """Return the sums of all counters and gauges, by name."""
    return {
        instrument.name: sum(series.read() for series in instrument.series.values())
        for instrument in instruments
        if instrument.series
    }


def spans(*names: str, **resource: str) -> Payload:
    """Return a trace payload with one span for each of ``names``. The keyword arguments are resource attributes."""
    message = trace_pb2.TracesData()
    group = message.resource_spans.add()
    for key, value in resource.items():
        group.resource.attributes.add(key=key).value.string_value = value
    scope = group.scope_spans.add()
    for number, name in enumerate(names, 1):
        scope.spans.add(name=name, trace_id=b"t" * 16, span_id=number.to_bytes(8, "big"))
    return Payload.of(Signal.TRACES, message)


def keep(item: Item) -> bool:
    """A no-op function for the ``python`` processor, which keeps every span, point or record."""
    return item is not None
