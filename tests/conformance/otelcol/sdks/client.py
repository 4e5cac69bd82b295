"""One span, point and record, sent where OTEL_EXPORTER_OTLP_* say."""

import os
from importlib import import_module

from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

package = "opentelemetry.exporter.otlp.proto." + os.environ["OTEL_EXPORTER_OTLP_PROTOCOL"].partition("/")[0]
traces, logs = TracerProvider(), LoggerProvider()
traces.add_span_processor(BatchSpanProcessor(import_module(f"{package}.trace_exporter").OTLPSpanExporter()))
logs.add_log_record_processor(BatchLogRecordProcessor(import_module(f"{package}._log_exporter").OTLPLogExporter()))
metrics = MeterProvider(
    [PeriodicExportingMetricReader(import_module(f"{package}.metric_exporter").OTLPMetricExporter())]
)
with traces.get_tracer("shop").start_as_current_span("checkout"):
    metrics.get_meter("shop").create_counter("orders").add(3)
    logs.get_logger("shop").emit(body="paid 5 €")
