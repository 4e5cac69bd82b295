"""What is counted, and by which attributes."""

from typing import Any

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.collector.component import PermanentError, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._tools.testkit.telemetry import settings_for
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, items, payload, resources


async def counted(config: str, signal: Signal, *given: dict[str, Any], **resource: str) -> list[dict[str, Any]]:
    next_ = PipelineSinks()
    stage = connector("count", config, signal, Signal.METRICS, next_, settings_for("count", clock=VirtualClock(7.0)))
    await stage.consume(payload(signal, given, resource))
    assert all(resources(one) == [resource] for one in next_.payloads)
    return [item for one in next_.payloads for item in items(one)]


def numbers(metrics: list[dict[str, Any]]) -> dict[str, list[tuple[int, dict[str, Any]]]]:
    return {
        metric["name"]: [(point["as_int"], point.get("attributes", {})) for point in metric["sum"]["data_points"]]
        for metric in metrics
    }


async def test_defaults() -> None:
    spans = [
        {"start_time_unix_nano": 5, "end_time_unix_nano": 9, "events": [{"time_unix_nano": 6}, {}]},
        {"start_time_unix_nano": 3, "end_time_unix_nano": 4},
    ]
    found = await counted("{}", Signal.TRACES, *spans, host="a")
    assert numbers(found) == {"trace.span.count": [(2, {})], "trace.span.event.count": [(2, {})]}
    point = found[0]["sum"]["data_points"][0]
    assert (point["start_time_unix_nano"], point["time_unix_nano"]) == (3, 9)
    assert found[0]["sum"]["aggregation_temporality"] == 1
    assert found[0]["description"] == "The number of spans observed."
    metric = {"name": "m", "gauge": {"data_points": [{"as_int": 1}, {"as_int": 2}]}}
    found = await counted("{}", Signal.METRICS, metric)
    assert numbers(found) == {"metric.count": [(1, {})], "metric.datapoint.count": [(2, {})]}
    assert found[0]["sum"]["data_points"][0]["time_unix_nano"] == 7 * 10**9


async def test_conditions_and_attributes() -> None:
    config = """
        logs:
          errors: {conditions: ['severity_number >= 17', 'body == "!"']}
          by.env: {attributes: [{key: env}, {key: host}, {key: tier, default_value: none}]}
    """
    logs = [
        {"severity_number": 17, "attributes": {"env": "prod"}},
        {"body": "!", "attributes": {"env": "prod", "tier": "web"}},
        {"attributes": {"env": "prod"}},
        {"body": "without env"},
    ]
    assert numbers(await counted(config, Signal.LOGS, *logs, host="a")) == {
        "errors": [(2, {})],
        "by.env": [(2, {"env": "prod", "host": "a", "tier": "none"}), (1, {"env": "prod", "host": "a", "tier": "web"})],
    }
    assert await counted("{logs: {none: {conditions: ['body == 1']}}}", Signal.LOGS, *logs) == []


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("{spans: {'': {}}}", "spans: metric name missing"),
        ("{spans: {a: {conditions: ['body']}}}", 'spans condition: metric "a"'),
        ("{metrics: {a: {attributes: [{key: b}]}}}", "metrics attributes not supported"),
        ("{logs: {a: {attributes: [{key: ''}]}}}", "attribute key missing"),
    ],
)
async def test_mistakes(config: str, problem: str) -> None:
    with pytest.raises(InvalidError, match=problem):
        await counted(config, Signal.TRACES)


async def test_a_number_out_of_range_in_a_condition_refuses_the_request() -> None:
    config = "{logs: {recent: {conditions: ['Year(Unix(body)) > 2000']}}}"
    with pytest.raises(PermanentError, match="out of range"):
        await counted(config, Signal.LOGS, {"body": 1_700_000_000}, {"body": 1_700_000_000_000})


async def test_a_metric_without_a_type_refuses_the_request() -> None:
    with pytest.raises(PermanentError, match='metric "m": invalid metric type: Empty'):
        await counted("{}", Signal.METRICS, {"name": "m"})
