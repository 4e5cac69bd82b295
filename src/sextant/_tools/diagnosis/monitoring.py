"""Reads firing alerts and OOM kills from a Prometheus API, and failing spans from a Jaeger query API or the cluster."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any
from urllib.parse import unquote, urlencode, urlsplit

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.stored_telemetry import FailingOperation, failing_spans, failure_message, search
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import proxy_for
from sextant._shared.wire.tls import ClientTLS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.outcomes import MIN_SHARE, is_failing
from sextant._tools.diagnosis.snapshot import Alert, FailingSpan, OOMKills

_LOOKBACK_SECONDS = 300
_MAX_SERVICES = 50
_TRACES_PER_SERVICE = 10
_MAX_ENTRIES = 10
_TRACES_PER_ENTRY = 50
_KILLS = 'container_oom_events_total{container!=""}'
# Unlike increase(), this counts the kills of a container that had some before it was first scraped.
_RECENT_KILLS = f"({_KILLS} - ({_KILLS} offset 10m or {_KILLS} * 0)) > 0"
_PERIODS = 'sum by (namespace, pod, container) (rate(container_cpu_cfs_{}periods_total{{container!=""}}[2m]))'
_THROTTLED = f"{_PERIODS.format('throttled_')} / {_PERIODS.format('')} > 0.5"


class MonitoringError(SextantError):
    """A Prometheus or Jaeger API gave no usable response."""


def client_for(url: str, clock: Clock) -> HttpClient:
    """Return a client for a base URL, which may have a path, a user and a password. It obeys the proxy variables."""
    origin = Origin.parse(url)
    parts = urlsplit(url)
    login = basic_header(unquote(parts.username), unquote(parts.password or "")) if parts.username else ""
    return HttpClient(
        url,
        ClientTLS() if origin.is_tls else None,
        clock=clock,
        headers=[("authorization", login)] if login else [],
        proxy=proxy_for(origin, os.environ),
    )


async def read_alerts(url: str, clock: Clock) -> tuple[Alert, ...]:
    async with _api(url, clock) as get:
        alerts = (await get("/api/v1/alerts"))["alerts"] or ()
        return tuple(
            Alert(alert["labels"], alert.get("annotations") or {}) for alert in alerts if alert["state"] == "firing"
        )


async def read_oom_kills(url: str, clock: Clock) -> tuple[OOMKills, ...]:
    """Return the containers in which the kernel has killed processes in the last ten minutes."""
    async with _api(url, clock) as get:
        result = (await get(f"/api/v1/query?{urlencode({'query': _RECENT_KILLS})}"))["result"]
        samples = [(sample["metric"], round(float(sample["value"][1]))) for sample in result]
        return tuple(
            OOMKills(ObjectRef("Pod", one["namespace"], one["pod"]), one["container"], one.get("name", ""), count)
            for one, count in samples
            if "namespace" in one and "pod" in one
        )


async def read_throttling(url: str, clock: Clock) -> dict[tuple[ObjectRef, str], float]:
    """Return the containers that hit their CPU limit in most periods of the last two minutes, with that share."""
    async with _api(url, clock) as get:
        result = (await get(f"/api/v1/query?{urlencode({'query': _THROTTLED})}"))["result"]
        samples = [(sample["metric"], float(sample["value"][1])) for sample in result]
        return {(ObjectRef("Pod", one["namespace"], one["pod"]), one["container"]): share for one, share in samples}


async def read_spans(url: str, clock: Clock) -> tuple[FailingSpan, ...]:
    """Return where the failure began in each of the last minutes' failed traces, and how other requests fared."""
    async with _api(url, clock) as get:
        return await _read_spans(get, clock)


async def read_cluster_spans(client: RestClient) -> tuple[FailingSpan, ...]:
    """Return the failing spans, as ``read_spans`` does, from the cluster's explorer and with the client's rights."""

    async def get(target: str) -> Any:
        return (await search(client, "jaeger", target=target))["data"]

    return await _read_spans(get, client.clock)


async def _read_spans(get: Callable[[str], Awaitable[Any]], clock: Clock) -> tuple[FailingSpan, ...]:
    window = {"start": round((clock.now() - _LOOKBACK_SECONDS) * 1e6), "end": round(clock.now() * 1e6)}
    traces: dict[str, JSONObject] = {}
    for service in (await get("/api/services") or [])[:_MAX_SERVICES]:
        query = urlencode({"service": service, "tags": '{"error":"true"}', "limit": _TRACES_PER_SERVICE, **window})
        traces |= {trace["traceID"]: trace for trace in await get(f"/api/traces?{query}") or ()}
    spans = [span for trace in traces.values() for span in _origin(trace)]
    outcomes = {}
    for service, operation in list(dict.fromkeys(span.entry for span in spans))[:_MAX_ENTRIES]:
        query = urlencode({"service": service, "operation": operation, "limit": _TRACES_PER_ENTRY, **window})
        latest = await get(f"/api/traces?{query}") or []
        outcomes[service, operation] = tuple(sorted(_outcomes(latest, service, operation)))
    return tuple(replace(span, outcomes=outcomes.get(span.entry, ())) for span in spans)


async def read_failing_routes(client: RestClient, namespace: str) -> tuple[FailingSpan, ...]:
    """Return a span for each route that still fails, from the counts that the cluster shows to the client's user."""
    operations = await failing_spans(client, namespace, since_seconds=_LOOKBACK_SECONDS)
    current = [one for one in operations if not (_is_failing_route(one) and await _has_recovered(client, one))]
    return tuple(spans_of_operations(current))


async def _has_recovered(client: RestClient, route: FailingOperation) -> bool:
    """Whether a route has failed and works again, going by the request counts of each second.

    The order within a second is unknown, so its failures count as the latest.
    """
    selection = {"namespace": route.namespace, "service": route.service, "operation": route.name}
    answer = await search(client, "rates", lookback=f"{_LOOKBACK_SECONDS}s", step=1, **selection)
    failures: list[bool] = []
    for point in answer["points"]:
        failures += [False] * (point["requests"] - point["errors"]) + [True] * point["errors"]
    return any(failures) and not is_failing(failures)


def spans_of_operations(operations: Sequence[FailingOperation]) -> Iterator[FailingSpan]:
    """Yield a span for each HTTP route that fails notably often: a failed step of its last failure, or its own.

    Other failed operations do not count alone, since their callers may have recovered.
    """
    for entry in operations:
        if not _is_failing_route(entry):
            continue
        own = (one for one in operations if (one.trace_id, one.service) == (entry.trace_id, entry.service))
        step = next((one for one in own if not _is_route(one)), entry)
        resource = {"service.name": step.service, "k8s.namespace.name": step.namespace, "k8s.pod.name": step.pod}
        origin = (step.trace_id, step.service, step.name, step.message or entry.message, step.attributes, resource)
        yield FailingSpan(*origin, entry=(entry.service, entry.name), rate=f"{entry.failed} of {entry.total} requests")


def _is_failing_route(operation: FailingOperation) -> bool:
    return _is_route(operation) and operation.failed >= MIN_SHARE * operation.total


def _is_route(operation: FailingOperation) -> bool:
    names = operation.attributes.keys()
    return "http.route" in names or bool(names & {"url.path", "http.target"} and not names & {"url.full", "http.url"})


def _outcomes(traces: list[JSONObject], service: str, operation: str) -> Iterator[tuple[float, bool]]:
    for trace in traces:
        for span in trace["spans"]:
            if (trace["processes"][span["processID"]]["serviceName"], span["operationName"]) == (service, operation):
                yield span["startTime"] / 1e6, _has_failed(span)


def _has_failed(span: JSONObject) -> bool:
    return _tags(span.get("tags")).get("error", "").lower() == "true"


@asynccontextmanager
async def _api(url: str, clock: Clock) -> AsyncIterator[Callable[[str], Awaitable[Any]]]:
    """Yield a function that returns the ``data`` of a path. A response of another shape raises MonitoringError."""

    async def get(target: str) -> Any:
        response = await client.request("GET", target, timeout_seconds=5)
        if response.status != 200:
            raise MonitoringError(f"{parts.hostname} answered {target.partition('?')[0]} with status {response.status}")
        return orjson.loads(response.body)["data"]

    try:
        parts = urlsplit(url)
        client = client_for(url, clock)
        try:
            yield get
        finally:
            await client.close()
    except (ValueError, KeyError, TypeError) as error:
        raise MonitoringError(f"not the expected API: {one_sentence(error)}") from error


def _tags(tags: list[JSONObject] | None) -> dict[str, str]:
    return {tag["key"]: str(tag["value"]) for tag in tags or ()}


def _origin(trace: JSONObject) -> Iterator[FailingSpan]:
    """Yield the deepest failed span of a trace, unless a caller recovered from the failure."""
    spans = {span["spanID"]: span for span in trace["spans"]}
    failed = {key for key, span in spans.items() if _has_failed(span)}

    def ancestry(key: str) -> list[str]:
        chain = [key]
        while len(chain) < 100 and (parents := spans[chain[-1]].get("references")) and parents[0]["spanID"] in spans:
            chain.append(parents[0]["spanID"])
        return chain

    def resource(key: str) -> dict[str, str]:
        process = trace["processes"][spans[key]["processID"]]
        return {**_tags(process.get("tags")), "service.name": process["serviceName"]}

    chains = [chain for chain in map(ancestry, sorted(failed)) if chain[-1] in failed]
    if not chains:
        return
    deepest, *callers = max(chains, key=len)
    span = spans[deepest]
    own = resource(deepest)
    tags = _tags(span.get("tags"))
    fields = {key: value for log in span.get("logs") or () for key, value in _tags(log["fields"]).items()}
    code = tags.get("http.response.status_code") or tags.get("http.status_code")
    message = failure_message(fields, tags.get("otel.status_description", "")) or (
        f"HTTP status {code}" if code else ""
    )
    origin = (trace["traceID"], own["service.name"], span["operationName"], message)
    root = (deepest, *callers)[-1]
    entry = (resource(root)["service.name"], spans[root]["operationName"])
    yield FailingSpan(*origin, tags, own, tuple(map(resource, callers)), entry)
