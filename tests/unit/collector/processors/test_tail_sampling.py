"""Which traces stay, and when."""

from typing import Any

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.processors.tail_sampling.sampler import TailSampler
from sextant._tools.testkit.telemetry import Sink, counted, settings_for
from sextant._tools.testkit.telemetry_data import items, payload, processor

A, B, C = (letter * 32 for letter in "abc")


def trace(*spans: dict[str, Any], resource: dict[str, Any] | None = None) -> Payload:
    return payload(Signal.TRACES, [{"trace_id": A, "span_id": "12" * 8, **span} for span in spans], resource)


class Bench:
    """A sampler with a clock that stands still until it is told to go on."""

    def __init__(self, config: str) -> None:
        self.clock, self.sink, self.instruments = VirtualClock(), Sink(), Instruments()
        settings = settings_for("tail_sampling", clock=self.clock, instruments=self.instruments)
        stage = processor("tail_sampling", config, Signal.TRACES, self.sink, settings=settings)
        assert isinstance(stage, TailSampler)
        self.stage = stage

    @property
    def names(self) -> list[str]:
        return [span.get("name", "") for given in self.sink.payloads for span in items(given)]


async def is_kept(policy: str, given: Payload) -> bool:
    bench = Bench(f"policies: [{{name: it, {policy}}}]")
    await bench.stage.consume(given)
    await bench.stage.stop()
    return bool(bench.sink.payloads)


MS = 1_000_000
NUMBER = "type: numeric_attribute, numeric_attribute: {key: n, min_value: 5, max_value: 9%s}"
TEXT = "type: string_attribute, string_attribute: {key: s, %s}"
SLOW = {"start_time_unix_nano": 5, "end_time_unix_nano": 5 + 2000 * MS}


@pytest.mark.parametrize(
    ("policy", "span", "kept"),
    [
        ("type: always_sample", {}, True),
        ("type: latency, latency: {threshold_ms: 1999}", SLOW, True),
        ("type: latency, latency: {threshold_ms: 2000}", SLOW, False),
        ("type: latency, latency: {threshold_ms: 10, upper_threshold_ms: 1999}", SLOW, False),
        (NUMBER % "", {"attributes": {"n": 9}}, True),
        (NUMBER % "", {"attributes": {"n": 10}}, False),
        (NUMBER % ", invert_match: true", {"attributes": {"n": 9}}, False),
        (NUMBER % ", invert_match: true", {}, True),
        (TEXT % "values: [x, y]", {"attributes": {"s": "y"}}, True),
        (TEXT % "values: [x, y]", {"attributes": {"s": "yy"}}, False),
        (TEXT % "values: ['^y'], enabled_regex_matching: true", {"attributes": {"s": "yy"}}, True),
        (TEXT % "values: [x], invert_match: true", {"attributes": {"s": "yy"}}, True),
        ("type: boolean_attribute, boolean_attribute: {key: b, value: true}", {"attributes": {"b": True}}, True),
        ("type: boolean_attribute, boolean_attribute: {key: b, value: true}", {"attributes": {"b": False}}, False),
        ("type: status_code, status_code: {status_codes: [ERROR]}", {"status": {"code": 2}}, True),
        ("type: status_code, status_code: {status_codes: [ERROR]}", {}, False),
        ("type: trace_state, trace_state: {key: k, values: [v]}", {"trace_state": "a=b, k=v"}, True),
        ("type: trace_state, trace_state: {key: k, values: [v]}", {"trace_state": "k=w"}, False),
        ("type: trace_flags", {"flags": 0x101}, True),
        ("type: trace_flags", {"flags": 0x100}, False),
        ("type: span_count, span_count: {min_spans: 2}", {}, False),
        ("type: ottl_condition, ottl_condition: {span: ['name == \"x\"']}", {"name": "x"}, True),
        ("type: ottl_condition, ottl_condition: {spanevent: ['name == \"e\"']}", {"events": [{"name": "e"}]}, True),
        ("type: ottl_condition, ottl_condition: {spanevent: ['name == \"e\"']}", {"name": "e"}, False),
        ("type: not, not: {not_sub_policy: {type: status_code, status_code: {status_codes: [OK]}}}", {}, True),
        ("type: rate_limiting, rate_limiting: {spans_per_second: 1, burst_capacity: 1}", {}, True),
        ("type: bytes_limiting, bytes_limiting: {bytes_per_second: 1, burst_capacity: 2}", {}, False),
        ("type: probabilistic, probabilistic: {sampling_percentage: 100}", {}, True),
        ("type: probabilistic, probabilistic: {sampling_percentage: 0}", {}, False),
    ],
)
async def test_policies(policy: str, span: dict[str, Any], kept: bool) -> None:
    assert await is_kept(policy, trace(span)) is kept


async def test_resources_are_looked_at_too() -> None:
    assert await is_kept(NUMBER % "", trace({}, resource={"n": 7}))


async def test_a_drop_wins_over_what_samples() -> None:
    drop = (
        "{name: health, type: drop, drop: {drop_sub_policy: [{type: ottl_condition, ottl_condition: {span: ['name == "
        '"x"\']}}]}}'
    )
    bench = Bench(f"policies: [{{name: all, type: always_sample}}, {drop}]")
    await bench.stage.consume(trace({"name": "x"}))
    await bench.stage.consume(trace({"name": "y", "trace_id": B}))
    await bench.stage.stop()
    assert bench.names == ["y"]
    assert counted(bench.instruments)["otelcol_processor_tail_sampling_global_count_traces_sampled"] == 2


async def test_a_trace_waits_for_its_spans_and_late_ones_follow() -> None:
    bench = Bench(
        "{decision_wait: 3s, policies: [{name: it, type: status_code, status_code: {status_codes: [ERROR]}}]}"
    )
    async with StandaloneHost("test", bench.clock) as host:
        await bench.stage.start(host)
        await bench.stage.consume(trace({"name": "first"}, {"name": "other", "trace_id": B}))
        await bench.clock.advance(2)
        await bench.stage.consume(trace({"name": "second", "status": {"code": 2}}))
        assert bench.names == []
        await bench.clock.advance(2)
        assert bench.names == ["first", "second"]
        await bench.stage.consume(trace({"name": "late"}, {"name": "other", "trace_id": B}))
        assert bench.names == ["first", "second", "late"]


async def test_a_root_span_shortens_the_wait() -> None:
    config = "{decision_wait: 30s, decision_wait_after_root_received: 2s, policies: [{name: it, type: always_sample}]}"
    bench = Bench(config)
    async with StandaloneHost("test", bench.clock) as host:
        await bench.stage.start(host)
        await bench.stage.consume(trace({"name": "inner", "parent_span_id": "34" * 8}))
        await bench.clock.advance(5)
        assert bench.names == []
        await bench.stage.consume(trace({"name": "root"}))
        await bench.clock.advance(3)
        assert bench.names == ["inner", "root"]


async def test_the_oldest_trace_gives_way() -> None:
    bench = Bench("{num_traces: 2, policies: [{name: it, type: always_sample}]}")
    for id_ in (A, B, C):
        await bench.stage.consume(trace({"name": id_[0], "trace_id": id_}))
    await bench.stage.stop()
    assert bench.names == ["b", "c"]
    assert counted(bench.instruments)["otelcol_processor_tail_sampling_sampling_trace_dropped_too_early"] == 1


async def test_caches_remember_longer_than_the_traces_are_held() -> None:
    bench = Bench(
        "{num_traces: 1, decision_cache: {sampled_cache_size: 5}, policies: [{name: it, type: always_sample}]}"
    )
    for id_ in (A, B, C):
        await bench.stage.consume(trace({"name": id_[0], "trace_id": id_}))
        await bench.stage.stop()
    await bench.stage.consume(trace({"name": "late"}))
    assert bench.names == ["a", "b", "c", "late"]
    assert counted(bench.instruments)["otelcol_processor_tail_sampling_early_releases_from_cache_decision"] == 1


async def test_a_trace_that_is_too_large_goes() -> None:
    bench = Bench("{maximum_trace_size_bytes: 200, policies: [{name: it, type: always_sample}]}")
    await bench.stage.consume(trace({"name": "small"}, {"name": "x" * 200, "trace_id": B}))
    await bench.stage.stop()
    assert bench.names == ["small"]


async def test_spans_may_decide_as_they_come() -> None:
    bench = Bench(
        "{sampling_strategy: span-ingest, policies: [{name: it, type: status_code, status_code: {status_codes: "
        "[ERROR]}}]}"
    )
    await bench.stage.consume(trace({"name": "first"}))
    assert bench.names == []
    await bench.stage.consume(trace({"name": "second", "status": {"code": 2}}))
    await bench.stage.consume(trace({"name": "third"}))
    assert bench.names == ["first", "second", "third"]


async def test_a_composite_shares_its_rate() -> None:
    bench = Bench(
        "policies: [{name: it, type: composite, composite: {max_total_spans_per_second: 10, composite_sub_policy: ["
        "{name: errors, type: status_code, status_code: {status_codes: [ERROR]}}, {name: rest, type: always_sample}],"
        "rate_allocation: [{policy: errors, percent: 80}, {policy: rest, percent: 20}]}}]"
    )
    for number in range(40):
        status = {"code": 2 * (number % 2)}
        await bench.stage.consume(trace({"trace_id": f"{number + 1:032x}", "name": str(number % 2), "status": status}))
    await bench.stage.stop()
    assert sorted(bench.names) == ["0"] * 2 + ["1"] * 8


async def test_resource_scope_and_schema_are_kept() -> None:
    bench = Bench("policies: [{name: it, type: always_sample}]")
    given = payload(Signal.TRACES, [{"trace_id": A, "name": "x"}], {"service.name": "shop"}, {"name": "library"})
    message = given.editable()
    message.resource_spans[0].schema_url = "url"
    await bench.stage.consume(given.replaced(message))
    await bench.stage.stop()
    assert bench.sink.payloads[0].message() == message


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("policies: [{type: always_sample}]", "policy name cannot be empty"),
        ("policies: [{name: a, type: always_sample}, {name: a, type: latency}]", 'duplicate policy name "a"'),
        ("policies: [{name: a, type: b}]", 'failed to create policy evaluator for "a": unknown sampling policy type b'),
        (
            "policies: [{name: a, type: status_code, status_code: {status_codes: [X]}}]",
            'unknown status code "X", supported: OK, ERROR, UNSET',
        ),
        (
            "{sampling_strategy: span-ingest, policies: [{name: a, type: rate_limiting}]}",
            'requires all policies to be stateless, but policy "a" is stateful',
        ),
    ],
)
def test_mistakes(config: str, problem: str) -> None:
    with pytest.raises(InvalidError) as caught:
        Bench(config)
    assert problem in str(caught.value)
