"""Translates Zipkin spans to OTLP."""

import re
from collections.abc import Iterable
from typing import Any, Final

import orjson
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status, TracesData

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.ottl.values import Map, set_map
from sextant._systems.collector.receivers.zipkin.model import Endpoint, SpanError, ZipkinSpan, hex_id

ABSENT_START: Final = "otel.zipkin.absentField.startTime"
_MOST_LINKS: Final = 128
_KINDS: Final = {
    "CLIENT": Span.SPAN_KIND_CLIENT,
    "SERVER": Span.SPAN_KIND_SERVER,
    "PRODUCER": Span.SPAN_KIND_PRODUCER,
    "CONSUMER": Span.SPAN_KIND_CONSUMER,
}
_STATUS: Final = {"OK": Status.STATUS_CODE_OK, "ERROR": Status.STATUS_CODE_ERROR}
_OF_RESOURCE: Final = frozenset(
    [
        "cloud.provider",
        "cloud.account.id",
        "cloud.region",
        "cloud.availability_zone",
        "cloud.platform",
        "aws.ecs.container.arn",
        "aws.ecs.cluster.arn",
        "aws.ecs.launchtype",
        "aws.ecs.task.arn",
        "aws.ecs.task.family",
        "aws.ecs.task.revision",
        "aws.eks.cluster.arn",
        "aws.log.group.names",
        "aws.log.group.arns",
        "aws.log.stream.names",
        "aws.log.stream.arns",
        "container.name",
        "container.id",
        "container.runtime",
        "container.image.name",
        "container.image.tag",
        "deployment.environment",
        "device.id",
        "device.model.identifier",
        "device.model.name",
        "faas.name",
        "faas.id",
        "faas.version",
        "faas.instance",
        "faas.max_memory",
        "host.id",
        "host.name",
        "host.type",
        "host.arch",
        "host.image.name",
        "host.image.id",
        "host.image.version",
        "k8s.cluster.name",
        "k8s.node.name",
        "k8s.node.uid",
        "k8s.namespace.name",
        "k8s.pod.uid",
        "k8s.pod.name",
        "k8s.container.name",
        "k8s.replicaset.uid",
        "k8s.replicaset.name",
        "k8s.deployment.uid",
        "k8s.deployment.name",
        "k8s.statefulset.uid",
        "k8s.statefulset.name",
        "k8s.daemonset.uid",
        "k8s.daemonset.name",
        "k8s.job.uid",
        "k8s.job.name",
        "k8s.cronjob.uid",
        "k8s.cronjob.name",
        "os.type",
        "os.description",
        "os.name",
        "os.version",
        "process.pid",
        "process.executable.name",
        "process.executable.path",
        "process.command",
        "process.command_line",
        "process.command_args",
        "process.owner",
        "process.runtime.name",
        "process.runtime.version",
        "process.runtime.description",
        "service.name",
        "service.namespace",
        "service.instance.id",
        "service.version",
        "telemetry.sdk.name",
        "telemetry.sdk.language",
        "telemetry.sdk.version",
        "telemetry.auto.version",
        "webengine.name",
        "webengine.version",
        "webengine.description",
        "opencensus.starttime",
        "opencensus.exporterversion",
        "opencensus.resourcetype",
    ]
)
"""The tags that become resource attributes."""
_WHOLE: Final = re.compile(r"-?\d{1,18}")
_DECIMAL: Final = re.compile(r"-?\d+\.\d+")


def traces(spans: Iterable[ZipkinSpan], *, parses_tags: bool) -> TracesData:
    """Translate Zipkin spans to OTLP traces, grouped by service and instrumentation scope.

    With ``parses_tags``, numeric tag values become numbers.

    Raises:
        SpanError: a link or an event encoded in a tag is malformed.

    """
    message = TracesData()
    resources: dict[str, Any] = {}
    scopes: dict[tuple[str, str], Any] = {}
    for span in sorted(spans, key=lambda one: (one.local.service, one.tags.get("otel.library.name", ""))):
        service, tags = span.local.service, span.tags
        own = {key: tags.pop(key) for key in _OF_RESOURCE & tags.keys()}
        source = tags.pop("otlp.service.name.source", "") or "service.name"
        library, version = tags.pop("otel.library.name", ""), tags.pop("otel.library.version", "")
        if service not in resources:
            resources[service] = message.resource_spans.add()
            if service:
                set_map(Map(resources[service].resource.attributes), {source: service} | own)
        if (service, library) not in scopes:
            scope = scopes[service, library] = resources[service].scope_spans.add()
            scope.scope.name, scope.scope.version = library, version
        _write(span, scopes[service, library].spans.add(), parses_tags=parses_tags)
    return message


def _write(span: ZipkinSpan, target: Any, *, parses_tags: bool) -> None:
    checkpoint()
    tags = span.tags
    target.trace_id, target.span_id, target.name = span.trace_id, span.span_id, span.name
    target.trace_state = tags.pop("w3c.tracestate", "")
    if any(span.parent_id) and span.parent_id != span.span_id:
        target.parent_span_id = span.parent_id
    if span.kind in _KINDS:
        target.kind = _KINDS[span.kind]
    elif tags.pop("span.kind", "") == "internal":
        target.kind = Span.SPAN_KIND_INTERNAL
    code = tags.pop("otel.status_code", "")
    if code:
        target.status.code = _STATUS.get(code.removeprefix("STATUS_CODE_"), Status.STATUS_CODE_UNSET)
        target.status.message = tags.pop("otel.status_description", "")
    if tags.get("error") == "true":
        del tags["error"]
        target.status.code = Status.STATUS_CODE_ERROR
    _write_links(tags, target.links)
    attributes: dict[str, Any] = {key: parsed(value) if parses_tags else value for key, value in tags.items()}
    attributes |= _ends("net.host", span.local) | _ends("net.peer", span.remote)
    if span.remote.service:
        attributes["peer.service"] = span.remote.service
    if not span.start:
        attributes[ABSENT_START] = True
    set_map(Map(target.attributes), attributes)
    target.start_time_unix_nano, target.end_time_unix_nano = span.start, span.start + span.duration
    for time, text in span.annotations:
        _write_event(text, target.events.add(time_unix_nano=time))


def _ends(name: str, endpoint: Endpoint) -> dict[str, Any]:
    found: dict[str, Any] = {f"{name}.ip": endpoint.address} if endpoint.address else {}
    return found | ({f"{name}.port": endpoint.port} if endpoint.port > 0 else {})


def parsed(text: str) -> str | int | float | bool:
    """Parse a tag value as an int, a float or a bool, or return it unchanged."""
    if _WHOLE.fullmatch(text):
        return int(text)
    if _DECIMAL.fullmatch(text):
        return float(text)
    return text == "true" if text in ("true", "false") else text


def _write_links(tags: dict[str, str], links: Any) -> None:
    """Convert ``otlp.link.N`` tags, of the form ``trace id|span id|state|attributes|dropped``, to span links."""
    for number in range(_MOST_LINKS):
        text = tags.pop(f"otlp.link.{number}", None)
        if text is None:
            return
        parts = text.split("|")
        if len(parts) < 5:
            continue
        trace_id, span_id = hex_id(parts[0].strip('"'), 16, "traceId"), hex_id(parts[1].strip('"'), 8, "span id")
        link = links.add(trace_id=trace_id, span_id=span_id, trace_state=parts[2])
        _write_attributes("|".join(parts[3:-1]), parts[-1], link)


def _write_event(text: str, event: Any) -> None:
    """Convert an annotation to a span event. It may carry attributes, as ``name|attributes|dropped``."""
    parts = text.split("|")
    event.name = parts[0]
    if len(parts) >= 3:
        _write_attributes("|".join(parts[1:-1]), parts[-1], event)


def _write_attributes(text: str, dropped: str, target: Any) -> None:
    try:
        attributes = orjson.loads(text)
        target.dropped_attributes_count = int(dropped)
    except ValueError as error:
        raise SpanError(f"attributes of a link or an event: {error}") from error
    if not isinstance(attributes, dict):
        raise SpanError("attributes of a link or an event are no object")
    plain = {key: value for key, value in attributes.items() if isinstance(value, str | int | float)}
    whole = {key: int(value) for key, value in plain.items() if isinstance(value, float) and value.is_integer()}
    set_map(Map(target.attributes), plain | whole)
