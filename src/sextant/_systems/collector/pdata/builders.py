"""Builds payloads from plain Python values, for receivers.

::

    batch = MetricsBuilder({"service.name": "kitchen"}, now=clock.now())
    batch.gauge("temperature", 21.5, unit="Cel", attributes={"room": "pantry"})
    await consumer.consume(batch.payload())
"""

import os
from collections.abc import Mapping
from typing import Any, ClassVar

from opentelemetry.proto.logs.v1.logs_pb2 import SeverityNumber
from opentelemetry.proto.metrics.v1.metrics_pb2 import AGGREGATION_TEMPORALITY_CUMULATIVE

from sextant._systems.collector.pdata.items import KINDS, Attributes, AttributeValue, Point, Record, Scope, Span
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES, Payload
from sextant._systems.collector.pdata.signal import Signal

type Values = Mapping[str, AttributeValue] | None


class _Builder:
    """Collects the items of one resource and scope. ``now``, in Unix seconds, is their time."""

    _SIGNAL: ClassVar[Signal]
    _ITEMS: ClassVar[str]

    def __init__(self, resource: Values = None, *, now: float, scope: str = "") -> None:
        self._now = int(now * 1e9)
        self._message = MESSAGE_TYPES[self._SIGNAL]()
        holder = getattr(self._message, f"resource_{self._ITEMS}").add()
        self._scoped = getattr(holder, f"scope_{self._ITEMS}").add()
        self._scoped.scope.name = scope
        self._scope = Scope(holder, self._scoped)
        self._scope.resource.update(resource or {})

    def payload(self) -> Payload:
        """Return everything that was added. The builder must not be used afterwards."""
        return Payload.of(self._SIGNAL, self._message)


class MetricsBuilder(_Builder):
    """Builds a payload of metrics. Points with the same name become one metric."""

    _SIGNAL, _ITEMS = Signal.METRICS, "metrics"

    def __init__(self, resource: Values = None, *, now: float, scope: str = "") -> None:
        super().__init__(resource, now=now, scope=scope)
        self._metrics: dict[tuple[str, str], Any] = {}

    def gauge(self, name: str, value: float, *, unit: str = "", attributes: Values = None) -> Point:
        """Add the current value of a gauge."""
        return self._add(self._metric(name, "gauge", unit), "gauge", value, attributes)

    def sum(
        self,
        name: str,
        value: float,
        *,
        start: float,
        unit: str = "",
        monotonic: bool = True,
        attributes: Values = None,
    ) -> Point:
        """Add the total of a counter since the Unix time ``start``. If not ``monotonic``, it may also decrease."""
        metric = self._metric(name, "sum", unit)
        metric.sum.aggregation_temporality, metric.sum.is_monotonic = AGGREGATION_TEMPORALITY_CUMULATIVE, monotonic
        point = self._add(metric, "sum", value, attributes)
        point.message.start_time_unix_nano = int(start * 1e9)
        return point

    def _metric(self, name: str, type_: str, unit: str) -> Any:
        if (name, type_) not in self._metrics:
            self._metrics[name, type_] = self._scoped.metrics.add(name=name, unit=unit)
        return self._metrics[name, type_]

    def _add(self, metric: Any, type_: str, value: float, attributes: Values) -> Point:
        point = Point(getattr(metric, type_).data_points.add(time_unix_nano=self._now), self._scope, metric)
        point.value = value
        point.attributes.update(attributes or {})
        return point


class LogsBuilder(_Builder):
    """Builds a payload of log records."""

    _SIGNAL, _ITEMS = Signal.LOGS, "logs"

    def record(self, body: AttributeValue, *, severity: str = "", attributes: Values = None) -> Record:
        """Add a log record. ``severity`` is one of OTLP's names, such as ``INFO`` or ``warn``."""
        number = SeverityNumber.Value(f"SEVERITY_NUMBER_{severity.upper() or 'UNSPECIFIED'}")
        message = self._scoped.log_records.add(
            time_unix_nano=self._now, observed_time_unix_nano=self._now, severity_number=number, severity_text=severity
        )
        Attributes(message.attributes).update(attributes or {})
        record = Record(message, self._scope)
        record.body = body
        return record


class TracesBuilder(_Builder):
    """Builds a payload of spans."""

    _SIGNAL, _ITEMS = Signal.TRACES, "spans"

    def span(
        self,
        name: str,
        *,
        seconds: float = 0,
        kind: str = "internal",
        parent: Span | None = None,
        attributes: Values = None,
    ) -> Span:
        """Add a span that ends now and lasted ``seconds``. Without a ``parent``, it begins a new trace."""
        message = self._scoped.spans.add(
            name=name,
            kind=KINDS.index(kind),
            trace_id=parent.message.trace_id if parent else os.urandom(16),
            span_id=os.urandom(8),
            parent_span_id=parent.message.span_id if parent else b"",
            start_time_unix_nano=self._now - int(seconds * 1e9),
            end_time_unix_nano=self._now,
        )
        Attributes(message.attributes).update(attributes or {})
        return Span(message, self._scope)
