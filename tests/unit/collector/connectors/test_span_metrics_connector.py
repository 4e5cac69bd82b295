"""Metrics of calls."""

from typing import Any

import pytest
from opentelemetry.proto.metrics.v1.metrics_pb2 import ExponentialHistogramDataPoint

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.connectors.histograms import ExponentialHistogram
from sextant._systems.collector.connectors.span_metrics.dimensions import glob
from sextant._tools.testkit.telemetry import settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, items, payload

MS = 1_000_000
TRACE = "ab" * 16


def span(milliseconds: int = 5, **fields: Any) -> dict[str, Any]:
    times = {"start_time_unix_nano": MS, "end_time_unix_nano": MS + milliseconds * MS}
    return {"trace_id": TRACE, "span_id": "12" * 8, "name": "GET", "kind": 2, **times, **fields}


async def flushed(
    config: str, *batches: list[dict[str, Any]], service: str = "shop"
) -> list[dict[str, dict[str, Any]]]:
    """Return the metrics by name of every interval; a batch comes in each."""
    next_, clock = PipelineSinks(), VirtualClock()
    settings = settings_for("span_metrics", clock=clock)
    stage = connector("span_metrics", config, Signal.TRACES, Signal.METRICS, next_, settings)
    async with StandaloneHost("test", clock) as host:
        await stage.start(host)
        for batch in batches:
            if batch:
                await stage.consume(payload(Signal.TRACES, batch, {"service.name": service}))
            await clock.advance(60)
    return [{item["name"].rpartition("metrics.")[2]: item for item in items(one)} for one in next_.payloads]


def values(metric: dict[str, Any]) -> list[int]:
    return [point.get("as_int", 0) for point in metric["sum"]["data_points"]]


async def test_cumulative_series_begin_with_zero() -> None:
    first, second, third = await flushed(
        "exclude_dimensions: [collector.instance.id]", [span(), span(3)], [span(5000)], []
    )
    assert [values(one["calls"]) for one in (first, second, third)] == [[0], [3], [3]]
    point = third["duration"]["histogram"]["data_points"][0]
    assert point["attributes"] == {
        "service.name": "shop",
        "span.name": "GET",
        "span.kind": "SPAN_KIND_SERVER",
        "status.code": "STATUS_CODE_UNSET",
    }
    assert (point["count"], point["sum"]) == (3, 5008.0)
    assert point["bucket_counts"][:4] == [0, 1, 1, 0]
    assert third["duration"]["unit"] == "ms"


async def test_deltas_follow_each_other() -> None:
    config = "{aggregation_temporality: AGGREGATION_TEMPORALITY_DELTA, histogram: {disable: true}}"
    first, second = await flushed(config, [span()], [span(), span()])
    assert [values(one["calls"]) for one in (first, second)] == [[1], [2]]
    one, other = (metrics["calls"]["sum"]["data_points"][0] for metrics in (first, second))
    assert other["start_time_unix_nano"] == one["time_unix_nano"]


async def test_dimensions() -> None:
    config = """
        aggregation_temporality: AGGREGATION_TEMPORALITY_DELTA
        dimensions: [{name: http.method, default: GET}, {name: absent}, {glob: "db.*"}]
        calls_dimensions: [{name: url}]
        exclude_dimensions: [service.name, span.name, span.kind, status.code, collector.instance.id]
    """
    spans = [
        span(attributes={"db.name": "x", "db.a.b": 1, "url": "/1"}),
        span(attributes={"http.method": "PUT", "url": "/2"}),
    ]
    (found,) = await flushed(config, spans)
    assert [point["attributes"] for point in found["calls"]["sum"]["data_points"]] == [
        {"http.method": "GET", "db.name": "x", "url": "/1"},
        {"http.method": "PUT", "url": "/2"},
    ]
    assert found["duration"]["histogram"]["data_points"][1]["attributes"] == {"http.method": "PUT"}


async def test_limits_exemplars_events_and_sampling() -> None:
    config = """
        aggregation_temporality: AGGREGATION_TEMPORALITY_DELTA
        aggregation_cardinality_limit: 1
        exemplars: {enabled: true, max_per_data_point: 1}
        events: {enabled: true, dimensions: [{name: exception.type}]}
        histogram: {exponential: {max_size: 4}, self_time: true}
        enable_metrics_sampling_method: true
    """
    spans = [
        span(name="a", trace_state="ot=th:8", events=[{"attributes": {"exception.type": "E"}}]),
        span(name="b", span_id="34" * 8, parent_span_id="12" * 8, milliseconds=2),
        span(name="c", span_id="56" * 8, parent_span_id="12" * 8, milliseconds=2),
    ]
    (found,) = await flushed(config, spans)
    first, overflow = found["calls"]["sum"]["data_points"]
    assert first["as_int"] == 2
    assert first["attributes"]["sampling.method"] == "extrapolated"
    assert [one["span_id"] for one in first["exemplars"]] == ["12" * 8]
    assert (overflow["as_int"], overflow["attributes"]) == (2, {"otel.metric.overflow": True})
    assert found["events"]["sum"]["data_points"][0]["attributes"]["exception.type"] == "E"
    assert found["duration_self_time"]["exponential_histogram"]["data_points"][0]["sum"] == 6.0


async def test_silent_series_are_forgotten() -> None:
    found = await flushed("series_expiration: 90s", [span(name="a")], [span(name="b")], [span(name="b")], [], [])
    assert [len(one["calls"]["sum"].get("data_points", [])) for one in found] == [1, 2, 1, 1, 0]


def test_exponential_histograms_fit_their_buckets() -> None:
    histogram = ExponentialHistogram(10)
    for value in (0.001, 3.0, 700.0, 0.0):
        histogram.observe(value, 2)
    point = ExponentialHistogramDataPoint()
    histogram.write(point)
    assert (point.count, point.zero_count, sum(point.positive.bucket_counts)) == (8, 2, 6)
    assert len(point.positive.bucket_counts) <= 10
    assert (point.min, point.max) == (0.0, 700.0)


@pytest.mark.parametrize(
    ("pattern", "name", "matches"),
    [
        ("db.*", "db.name", True),
        ("db.*", "db.a.b", False),
        ("db.**", "db.a.b", True),
        ("{a,b}?", "bx", True),
        ("[!a]b", "ab", False),
    ],
)
def test_globs(pattern: str, name: str, matches: bool) -> None:
    assert glob(pattern).fullmatch(name) is matches


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("dimensions: [{name: service.name}]", 'duplicate dimension name "service.name"'),
        ("dimensions: [{}]", "must set one of `name` or `glob`"),
        ("dimensions: [{name: db.x}, {glob: 'db.*'}]", "conflicting with glob"),
        ("histogram: {exponential: {}, explicit: {}}", "use either `explicit` or `exponential`"),
        ("events: {enabled: true}", "no dimensions configured for events"),
        ("metrics_expiration: -20s", "invalid metrics_expiration"),
    ],
)
async def test_mistakes(config: str, problem: str) -> None:
    with pytest.raises(InvalidError, match=problem):
        await flushed(config)


async def test_the_last_counts_are_sent_at_the_end() -> None:
    outlets = PipelineSinks()
    stage = connector("span_metrics", "{}", Signal.TRACES, Signal.METRICS, outlets)
    await stage.consume(payload(Signal.TRACES, [{"name": "a"}] * 3, {"service.name": "shop"}))
    await stage.stop()
    await stage.stop()
    assert [items(one)[0]["sum"]["data_points"][0]["as_int"] for one in outlets.payloads] == [3]


@pytest.mark.parametrize("config", ["metrics_expiration: 10s", "resource_metrics_cache_size: 1"])
async def test_a_new_series_is_forgotten_only_after_its_counts_are_sent(config: str) -> None:
    outlets, clock = PipelineSinks(), VirtualClock()
    settings = settings_for("span_metrics", clock=clock)
    stage = connector("span_metrics", config, Signal.TRACES, Signal.METRICS, outlets, settings)
    async with StandaloneHost("test", clock) as host:
        await stage.start(host)
        for service in ("shop", "cart"):
            await stage.consume(payload(Signal.TRACES, [span()] * 3, {"service.name": service}))
        for _ in range(4):
            await clock.advance(60)
    points = [item["sum"]["data_points"][0] for one in outlets.payloads for item in items(one) if "sum" in item]
    assert [point.get("as_int", 0) for point in points if point["attributes"]["service.name"] == "shop"] == [0, 3]


@pytest.mark.parametrize("histogram", ["{}", "{exponential: {max_size: 4}}"])
async def test_a_series_beyond_64_bits_costs_no_other_series(histogram: str) -> None:
    rarely_sampled = [span(name="rare", trace_state="ot=th:ffffffffffffff")] * 300  # each stands for 2**56 spans
    _, second = await flushed(f"histogram: {histogram}", [span(), *rarely_sampled], [span()])
    assert values(second["calls"])[0] == 2
