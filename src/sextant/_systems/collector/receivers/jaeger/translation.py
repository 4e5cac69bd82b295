"""Translates Jaeger spans to OTLP."""

from collections.abc import Iterable
from typing import Any, Final

from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status, TracesData

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.ottl.values import Map, set_map
from sextant._systems.collector.receivers.jaeger.model import JaegerSpan, Process, Reference, Tags

_NO_SERVICE: Final = "OTLPResourceNoServiceName"
_KINDS: Final = {
    "client": Span.SPAN_KIND_CLIENT,
    "server": Span.SPAN_KIND_SERVER,
    "producer": Span.SPAN_KIND_PRODUCER,
    "consumer": Span.SPAN_KIND_CONSUMER,
    "internal": Span.SPAN_KIND_INTERNAL,
}


def traces(spans: Iterable[JaegerSpan]) -> TracesData:
    """Translate Jaeger spans to OTLP traces, grouped by process and instrumentation scope."""
    message = TracesData()
    resources: dict[str, Any] = {}
    scopes: dict[tuple[str, str, str], Any] = {}
    for span in with_checkpoints(spans):
        process = repr(span.process)
        if process not in resources:
            resources[process] = message.resource_spans.add()
            _write_process(span.process, resources[process].resource)
        name = _taken_text(span.tags, "otel.scope.name")
        version = _taken_text(span.tags, "otel.scope.version") if name else ""
        key = (process, name, version)
        if key not in scopes:
            scopes[key] = resources[process].scope_spans.add()
            scopes[key].scope.name, scopes[key].scope.version = name, version
        _write(span, scopes[key].spans.add())
    return message


def _taken_text(tags: Tags, key: str) -> str:
    value = tags.pop(key, "")
    return value if isinstance(value, str) else ""


def _write_process(process: Process, target: Any) -> None:
    if process.service == _NO_SERVICE:
        return
    attributes = ({"service.name": process.service} if process.service else {}) | process.tags
    if "hostname" in attributes and "host.name" not in attributes:
        attributes["host.name"] = attributes.pop("hostname")
    if "jaeger.version" in attributes and "opencensus.exporterversion" not in attributes:
        attributes["opencensus.exporterversion"] = f"Jaeger-{attributes.pop('jaeger.version')}"
    set_map(Map(target.attributes), attributes)


def _write(span: JaegerSpan, target: Any) -> None:
    tags = dict(span.tags)
    target.trace_id, target.span_id, target.name = span.trace_id, span.span_id, span.name
    target.start_time_unix_nano, target.end_time_unix_nano = span.start, span.start + span.duration
    if any(span.parent_id):
        target.parent_span_id = span.parent_id
    if "span.kind" in tags:
        target.kind = _KINDS.get(str(tags.pop("span.kind")), Span.SPAN_KIND_UNSPECIFIED)
    _write_status(tags, target)
    target.trace_state = _taken_text(tags, "w3c.tracestate")
    set_map(Map(target.attributes), tags)
    for time, fields in span.logs:
        event = target.events.add(time_unix_nano=time, name=_taken_text(fields, "event"))
        set_map(Map(event.attributes), fields)
    for reference in span.references:
        if not (reference.is_parent and reference.span_id == span.parent_id):
            _write_link(reference, target.links.add())


def _write_link(reference: Reference, link: Any) -> None:
    link.trace_id, link.span_id = reference.trace_id, reference.span_id
    kind = "child_of" if reference.is_parent else "follows_from"
    link.attributes.add(key="opentracing.ref_type").value.string_value = kind


def _write_status(tags: Tags, span: Any) -> None:
    """Set the span status from the tags.

    ``error`` takes precedence, then ``otel.status_code``, then the HTTP status.
    """
    has_code = "otel.status_code" in tags
    code = str(tags.pop("otel.status_code", "")).upper()
    if tags.get("error") is True:
        del tags["error"]
        span.status.code = Status.STATUS_CODE_ERROR
        message = tags.pop("otel.status_description", None)
        span.status.message = str(tags.get("http.status_message", "") if message is None else message)
    elif has_code:
        codes = {"OK": Status.STATUS_CODE_OK, "ERROR": Status.STATUS_CODE_ERROR}
        span.status.code = codes.get(code, Status.STATUS_CODE_UNSET)
        span.status.message = str(tags.pop("otel.status_description", ""))
    elif _is_failure(tags.get("http.status_code"), span.kind):
        span.status.code = Status.STATUS_CODE_ERROR
        span.status.message = str(tags.get("http.status_message", ""))


def _is_failure(status: Any, kind: int) -> bool:
    """Whether an HTTP status code marks the span as an error. A 4xx status does not for server spans."""
    text = str(status)
    if status is None or isinstance(status, bool | float) or not text.isdigit():
        return False
    number = int(text)
    if 400 <= number < 500 and kind == Span.SPAN_KIND_SERVER:
        return False
    return not 100 <= number < 400
