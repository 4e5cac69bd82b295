"""The periodic reader, which exports the collector's self-metrics by OTLP."""

from collections.abc import Mapping
from typing import Any

from opentelemetry.proto.metrics.v1 import metrics_pb2

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Payload, Settings, Signal
from sextant._systems.collector.config import PeriodicReader
from sextant._systems.collector.meter import Instrument, Instruments, Labels
from sextant._systems.collector.self_telemetry.declarative import client_of

_CUMULATIVE = metrics_pb2.AGGREGATION_TEMPORALITY_CUMULATIVE

_NOT_SENT = "the collector's measurements were not sent"


class PeriodicExportingReader:
    """A periodic metric reader. It exports all self-metrics every ``interval`` milliseconds, and once at shutdown."""

    def __init__(
        self, reader: PeriodicReader, settings: Settings, instruments: Instruments, about: Mapping[str, str]
    ) -> None:
        self._reader = reader
        self._instruments = instruments
        self._about = about
        self._clock = settings.clock
        self._began = settings.clock.now()
        self._client = client_of(reader.exporter, Signal.METRICS, settings)
        self._host: Host | None = None

    async def start(self, host: Host) -> None:
        await self._client.start(host)
        self._host = host
        host.spawn(self._run(host), name="measurements")

    async def stop(self) -> None:
        if self._host is not None:
            try:
                await self._send()
            except Exception as error:  # noqa: BLE001 - the collector stops all the same
                self._host.logger.warning("%s: %s", _NOT_SENT, one_sentence(error))
            self._host = None
        await self._client.stop()

    async def _run(self, host: Host) -> None:
        async for attempt in every(
            self._reader.interval / 1000, "export of own metrics", self._clock, host.logger, complaint=_NOT_SENT
        ):
            if self._host is None:
                return
            with attempt:
                await self._send()

    async def _send(self) -> None:
        message = measurements(self._instruments, self._about, self._began, self._clock)
        async with timeout(self._clock, self._reader.timeout / 1000):
            await self._client.push(Payload.of(Signal.METRICS, message))


def measurements(instruments: Instruments, about: Mapping[str, str], began: float, clock: Clock) -> Any:
    """Collect all self-metrics into an OTLP ``MetricsData`` message.

    ``about`` holds the collector's resource attributes, and ``began`` is the start time of the data points.
    """
    message = metrics_pb2.MetricsData()
    group = message.resource_metrics.add()
    for key, value in about.items():
        group.resource.attributes.add(key=key).value.string_value = value
    scope = group.scope_metrics.add()
    scope.scope.name = "sextant.telemetry"
    times = {"start_time_unix_nano": round(began * 1e9), "time_unix_nano": round(clock.now() * 1e9)}
    for instrument in instruments:
        _add(
            scope.metrics.add(name=instrument.name, description=instrument.text, unit=instrument.unit),
            instrument,
            times,
        )
    return message


def _add(metric: Any, instrument: Instrument, times: Mapping[str, int]) -> None:
    if instrument.kind == "histogram":
        metric.histogram.aggregation_temporality = _CUMULATIVE
        for labels, one in instrument.distributions.items():
            point = metric.histogram.data_points.add(
                count=sum(one.counts), sum=one.total, bucket_counts=one.counts, explicit_bounds=one.bounds, **times
            )
            _label(point, labels)
        return
    data = metric.gauge
    if instrument.kind == "counter":
        data = metric.sum
        data.is_monotonic = True
        data.aggregation_temporality = _CUMULATIVE
    for labels, series in instrument.series.items():
        _label(data.data_points.add(as_double=series.read(), **times), labels)


def _label(point: Any, labels: Labels) -> None:
    for key, value in labels:
        point.attributes.add(key=key).value.string_value = value
