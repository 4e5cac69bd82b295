"""Generates Istio's standard metrics with Envoy's stats logger, as upstream Envoy lacks Istio's filters.

A proxy records few tags, none of them specific to its own workload, so listeners stay small and shared. Its metrics
port expands them to Istio's labels (``assets/metrics.lua``). A server learns its peer's workload from the client's
certificate, and a client from the endpoint's metadata: these metrics add nothing to requests.

The logger knows only a connection's total bytes, so it can add them to a counter only once, at the end. Until then a
long connection keeps them in gauges of its own, which the metrics port adds to the counters.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, cast

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.mesh.generate.envoy import typed, typed_struct
from sextant._systems.mesh.generate.schema import (
    AccessLog,
    AccessLogFilter,
    Metadata,
    Stat,
    StatCounter,
    StatsAccessLog,
)
from sextant._systems.mesh.model.services import Service

CLIENT: Final = "CLIENT"
SERVER: Final = "SERVER"
TCP_REPORT_SECONDS: Final = 5
_LOGGER: Final = "access_loggers.stats.v3.Config"
AT_TCP_END: Final[AccessLogFilter] = {
    "log_type_filter": {"types": ["TcpUpstreamConnected", "TcpPeriodic"], "exclude": True}
}
"""Keeps a TCP proxy's logger from also running while the connection is open."""
_AT_TCP_START: Final[AccessLogFilter] = {"log_type_filter": {"types": ["TcpUpstreamConnected"]}}


class _Metric(NamedTuple):
    """A standard metric: its name in Telemetry objects, its stat's name, and its value. No value counts by one."""

    selector: str
    name: str
    value: str = ""
    is_histogram: bool = False


_HTTP: Final = (
    _Metric("REQUEST_COUNT", "requests_total"),
    _Metric("REQUEST_DURATION", "request_duration_milliseconds", "%DURATION%", is_histogram=True),
    _Metric("REQUEST_SIZE", "request_bytes", "%DOWNSTREAM_WIRE_BYTES_RECEIVED%", is_histogram=True),
    _Metric("RESPONSE_SIZE", "response_bytes", "%DOWNSTREAM_WIRE_BYTES_SENT%", is_histogram=True),
)
_TCP_START: Final = (_Metric("TCP_OPENED_CONNECTIONS", "tcp_connections_opened_total"),)
_TCP_BYTES: Final = (
    _Metric("TCP_SENT_BYTES", "tcp_sent_bytes_total", "%BYTES_SENT%"),
    _Metric("TCP_RECEIVED_BYTES", "tcp_received_bytes_total", "%BYTES_RECEIVED%"),
)
_TCP_END: Final = (_Metric("TCP_CLOSED_CONNECTIONS", "tcp_connections_closed_total"), *_TCP_BYTES)
_ZERO: Final = "%DOWNSTREAM_HEADER_BYTES_SENT%"
"""TCP has no headers, and Envoy accepts no literal 0 as a value."""
_NO_FLAGS: Final = {"response_flags": "-"}
"""Bytes that were reported while a connection was open must not move to another series when it fails."""
_COMMON_TAGS: Final = {
    "upstream_cluster": "%UPSTREAM_CLUSTER_RAW%",
    "response_flags": "%RESPONSE_FLAGS%",
    "mesh_service": "%CLUSTER_METADATA(istio:service)%",
}
_HTTP_TAGS: Final = {"response_code": "%RESPONSE_CODE%", "grpc_response_status": "%GRPC_STATUS(NUMBER)%"}
_TAGS: Final = {
    CLIENT: {
        "reporter": "source",
        "source_principal": "%UPSTREAM_LOCAL_URI_SAN%",
        "destination_principal": "%UPSTREAM_PEER_URI_SAN%",
        "mesh_peer": "%UPSTREAM_METADATA(istio:workload)%",
    },
    SERVER: {
        "reporter": "destination",
        "source_principal": "%DOWNSTREAM_PEER_URI_SAN%",
        "destination_principal": "%DOWNSTREAM_LOCAL_URI_SAN%",
        "mesh_peer": "%DOWNSTREAM_PEER_OTHERNAME_SAN%",
    },
}
_SERVICE_OR_HOST: Final = (
    '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"istio:service"},'
    '{"command":"REQ","param":":authority"}]})%'
)
_INPUT_TAGS: Final = ("reporter", "source_principal", "destination_principal", "grpc_response_status")
"""The tags from which other labels are derived. They are recorded even if a Telemetry removes them."""
_PEER: Final = re.compile(r"\b(upstream|downstream)_peer\b")
_PEER_ATTRIBUTE: Final = re.compile(
    r"(?:filter_state(?:\.|\[.(?:wasm\.)?))?(?P<side>upstream|downstream)_peer(?:.\])?\."
    r"(?:labels\[.(?P<label>[^\]]+).\](?:\.value)?|(?P<field>\w+))"
)
_PEER_FIELDS: Final = {
    **dict.fromkeys(("workload", "workload_name"), "workload"),
    **dict.fromkeys(("cluster", "cluster_id"), "cluster"),
    "namespace": "workload_namespace",
    "service": "canonical_service",
    "revision": "canonical_revision",
    "app": "app",
    "version": "version",
}
_PEER_LABELS: Final = {
    "app": "app",
    "version": "version",
    "service.istio.io/canonical-name": "canonical_service",
    "service.istio.io/canonical-revision": "canonical_revision",
}


def service_metadata(service: Service, others: Metadata | None = None) -> Metadata:
    """Return cluster metadata that names the cluster's service in metrics, merged with ``others``."""
    name = service.source.name if service.source.kind == "Service" else service.hostname
    known = (others or Metadata()).get("filter_metadata", {})
    own = {**known.get("istio", {}), "service": f"{service.hostname};{name};{service.namespace}"}
    return {"filter_metadata": {**known, "istio": own}}


def peer_label(expression: str) -> str | None:
    """Return the standard label that holds the peer attribute ``expression``, such as ``upstream_peer.app``.

    Returns None if the expression does not refer to a peer, and "" if it does so in a way that is not supported.
    """
    if not _PEER.search(expression):
        return None
    found = _PEER_ATTRIBUTE.fullmatch(expression.strip())
    known = found and (_PEER_LABELS.get(found["label"]) or _PEER_FIELDS.get(found["field"]))
    return f"{'destination' if found['side'] == 'upstream' else 'source'}_{known}" if found and known else ""


def stats_loggers(
    overrides: Sequence[JSONMapping], mode: str, *, is_http: bool, is_gateway: bool, evicts: bool = False
) -> Iterator[AccessLog]:
    """Yield the loggers that record the standard metrics, with a Telemetry's ``overrides`` applied in order.

    Only a proxy that ``evicts`` unused gauges reports the bytes of open connections.
    """
    tags = _TAGS[mode] | _COMMON_TAGS | (_HTTP_TAGS if is_http else {})
    if is_http and mode == CLIENT and not is_gateway:  # elsewhere, strangers choose the Host header
        tags["mesh_service"] = _SERVICE_OR_HOST
    if evicts and not is_http:
        yield from _open_connection_loggers(tags, overrides)  # first, so that no byte is ever counted twice
    for metrics, when in [(_HTTP, None)] if is_http else [(_TCP_START, _AT_TCP_START), (_TCP_END, AT_TCP_END)]:
        fields: StatsAccessLog = {}
        for metric in metrics:
            own = tags | _NO_FLAGS if evicts and metric in _TCP_BYTES else tags
            if (stat := _stat(metric, own, overrides)) is None:
                continue
            if metric.is_histogram:
                fields.setdefault("histograms", []).append({"stat": stat, "value_format": metric.value})
            else:
                amount = StatCounter(value_format=metric.value) if metric.value else StatCounter(value_fixed=1)
                fields.setdefault("counters", []).append({"stat": stat, **amount})
        if fields:
            yield _logger(typed(_LOGGER, **StatsAccessLog(stat_prefix="istio", **fields)), when)


def _logger(config: JSONObject, when: AccessLogFilter | None) -> AccessLog:
    return {"name": "envoy.access_loggers.stats", "typed_config": config, "filter": when}


def _open_connection_loggers(tags: dict[str, str], overrides: Sequence[JSONMapping]) -> Iterator[AccessLog]:
    """Yield the logger that sets a connection's gauges periodically, and clears them when it ends."""
    gauges: list[JSONObject] = []
    for metric in _TCP_BYTES:
        if stat := _stat(metric, tags | _NO_FLAGS, overrides):
            connection = {"name": "mesh_connection", "value_format": "%CONNECTION_ID%"}
            own = {"name": f"{metric.name}_open", "tags": [*stat["tags"], connection]}
            gauges.append({"stat": own, "value_format": metric.value, "set": {"log_type": "TcpPeriodic"}})
            gauges.append({"stat": own, "value_format": _ZERO, "set": {"log_type": "TcpConnectionEnd"}})
    if gauges:
        scope = {"prefix": "istio", "enable_eviction": True}
        # a short connection must not make gauges only to clear them
        half_a_period = {"default_value": int(TCP_REPORT_SECONDS * 500), "runtime_key": "mesh.long_connection_ms"}
        is_long = {"duration_filter": {"comparison": {"op": "GE", "value": half_a_period}}}
        yield _logger(typed_struct(_LOGGER, stats_scope=scope, gauges=gauges), cast("AccessLogFilter", is_long))


def _stat(metric: _Metric, standard: dict[str, str], overrides: Sequence[JSONMapping]) -> Stat | None:
    """Return a metric's stat, or None if it is disabled.

    Labels that exist only after the expansion are removed or copied there, as the tag ``mesh_edits`` says.
    """
    changes: dict[str, str | None] = {}
    is_disabled = False
    for override in overrides:
        match = override.get("match", {})
        if match.get("metric", match.get("customMetric", metric.name)) in (metric.selector, metric.name, "ALL_METRICS"):
            is_disabled = override.get("disabled", is_disabled)
            for tag, change in override.get("tagOverrides", {}).items():
                changes[re.sub(r"\W", "_", tag, flags=re.ASCII)] = change.get("value")
    if is_disabled:
        return None
    tags, edits = dict(standard), []
    for tag, expression in sorted(changes.items()):
        if expression is None:
            edits.append(f"{tag}=")
            if tag not in _INPUT_TAGS:
                tags.pop(tag, None)
        elif (label := peer_label(expression)) is None:
            tags[tag] = f"%CEL({expression})%"
        else:
            edits.append(f"{tag}={label or 'unknown'}")
    if edits:
        tags["mesh_edits"] = ";".join(edits)
    return {"name": metric.name, "tags": [{"name": tag, "value_format": text} for tag, text in sorted(tags.items())]}
