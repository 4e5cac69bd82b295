"""Interprets OTLP export responses: success, partial success, retryable or permanent error."""

import logging
from typing import Any, Final

from google.protobuf import json_format
from google.protobuf.message import DecodeError
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2
from opentelemetry.proto.collector.profiles.v1development import profiles_service_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.messages import ClientResponse
from sextant._shared.wire.http.retry_after import retry_after_seconds
from sextant._systems.collector.errors import (
    ConsumerError,
    OversizedError,
    PermanentError,
    PoisonError,
    RefusedError,
    ThrottledError,
)
from sextant._systems.collector.net.status import code_of_http, message_of, retry_delay
from sextant._systems.collector.pdata.signal import Signal

_RESPONSES: Final[dict[Signal, tuple[Any, str, str]]] = {
    Signal.TRACES: (trace_service_pb2.ExportTraceServiceResponse, "rejected_spans", "dropped_spans"),
    Signal.METRICS: (metrics_service_pb2.ExportMetricsServiceResponse, "rejected_data_points", "dropped_data_points"),
    Signal.LOGS: (logs_service_pb2.ExportLogsServiceResponse, "rejected_log_records", "dropped_log_records"),
    Signal.PROFILES: (profiles_service_pb2.ExportProfilesServiceResponse, "rejected_profiles", "dropped_profiles"),
}
_LONGEST_DELAY: Final = 86400.0
_WHOLE: Final = frozenset((b"", b"\x0a\x00"))
_RETRYABLE: Final = frozenset(
    (
        Status.CANCELLED,
        Status.DEADLINE_EXCEEDED,
        Status.ABORTED,
        Status.OUT_OF_RANGE,
        Status.UNAVAILABLE,
        Status.DATA_LOSS,
    )
)


def tell_partial_success(signal: Signal, reply: bytes, logger: logging.Logger, *, is_json: bool = False) -> None:
    """Log the items that the OTLP export response ``reply`` rejects as a partial success.

    OTLP forbids retrying them. ``reply`` is JSON if ``is_json``, and protobuf otherwise.
    """
    if reply in _WHOLE:
        return
    kind, rejected, dropped = _RESPONSES[signal]
    try:
        response = json_format.Parse(reply, kind(), ignore_unknown_fields=True) if is_json else kind.FromString(reply)
    except DecodeError, json_format.ParseError, ValueError:
        logger.debug("the server's reply is not understood")
        return
    partial = response.partial_success
    count = getattr(partial, rejected)
    if count or partial.error_message:
        logger.warning("Partial success response", extra={"reason": partial.error_message, dropped: count})


def error_of_grpc(error: GrpcError) -> Exception:
    """Convert a gRPC error to a retryable or permanent consumer error."""
    refusal = _grpc_refusal(error)
    refusal.code = error.code
    return refusal


def _grpc_refusal(error: GrpcError) -> ConsumerError:
    text = f"rpc error: code = {error.code.name} desc = {error.message}"
    delay = retry_delay(error.details) if error.details else None
    if error.code is Status.RESOURCE_EXHAUSTED and delay is None:
        return OversizedError(text) if "larger than max" in error.message else PermanentError(text)
    if error.code in _RETRYABLE or error.code is Status.RESOURCE_EXHAUSTED:
        return ThrottledError(text, delay) if delay else RefusedError(text)
    return PoisonError(text) if error.code in (Status.INVALID_ARGUMENT, Status.INTERNAL) else PermanentError(text)


def error_of_http(url: str, reply: ClientResponse, clock: Clock) -> Exception:
    """Convert a non-2xx response to a retryable or permanent consumer error."""
    refusal = _http_refusal(url, reply, clock)
    refusal.code = code_of_http(reply.status)
    return refusal


def _http_refusal(url: str, reply: ClientResponse, clock: Clock) -> ConsumerError:
    text = f"error exporting items, request to {url} responded with HTTP Status Code {reply.status}"
    if message := message_of(reply.body[: 64 * 1024]):
        text = f"{text}, Message={message}"
    if reply.status not in (429, 502, 503, 504):
        kinds = {400: PoisonError, 413: OversizedError}
        return kinds.get(reply.status, PermanentError)(text)
    delay = _retry_after(reply.headers.get("retry-after"), clock) if reply.status in (429, 503) else None
    return ThrottledError(text, delay) if delay else RefusedError(text)


def _retry_after(value: str, clock: Clock) -> float | None:
    """Parse a ``Retry-After`` header, given as seconds or as a date."""
    seconds = retry_after_seconds(value, clock.now())
    return None if seconds is None else min(seconds, _LONGEST_DELAY)
