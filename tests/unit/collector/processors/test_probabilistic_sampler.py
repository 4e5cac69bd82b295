"""Which items stay, and what they say of it."""

import random
from typing import Any

import pytest

from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, payload, processor

FIFTY = "fe" * 9 + "80000000000000"  # stays at 50 % and not below
LOW = "dd" * 9 + "b0000000000000"


async def kept(signal: Signal, config: str, *given: dict[str, Any]) -> list[dict[str, Any]]:
    sink = Sink()
    await processor("probabilistic_sampler", config, signal, sink).consume(payload(signal, given))
    return items(sink.payloads[0]) if sink.payloads else []


@pytest.mark.parametrize(
    ("config", "trace_id", "before", "after"),
    [
        ("{mode: equalizing, sampling_percentage: 100}", FIFTY, "", "ot=th:0"),
        ("{mode: equalizing, sampling_percentage: 50}", FIFTY, "", "ot=th:8"),
        ("{mode: equalizing, sampling_percentage: 49}", FIFTY, "", None),
        ("{mode: proportional, sampling_percentage: 25}", LOW, "", None),
        ("{mode: equalizing, sampling_percentage: 1}", FIFTY, "ot=rv:FD70A3D70A3D71", "ot=rv:FD70A3D70A3D71;th:fd70a"),
        ("{mode: equalizing, sampling_percentage: 1}", FIFTY, "ot=rv:fd70B000000000", "ot=rv:fd70B000000000;th:fd70a"),
        (
            "{mode: equalizing, sampling_percentage: 100}",
            FIFTY,
            "ot=rv:90000000000000;th:80000000000000",
            "ot=rv:90000000000000;th:8",
        ),
        (
            "{mode: equalizing, sampling_percentage: 50}",
            FIFTY,
            "ot=rv:c0000000000000;th:8",
            "ot=rv:c0000000000000;th:8",
        ),
        (
            "{mode: proportional, sampling_percentage: 50}",
            FIFTY,
            "ot=rv:c0000000000000;th:8,x=y",
            "ot=rv:c0000000000000;th:c,x=y",
        ),
        ("{mode: equalizing, sampling_percentage: 100}", FIFTY, "ot=rv:40000000000000;th:8", None),
        ("{mode: equalizing, sampling_percentage: 100, fail_closed: false}", FIFTY, "ot=th:-1", "ot=th:-1"),
        ("{sampling_percentage: 100, hash_seed: 1}", FIFTY, "ot=th:8", None),
        ("{mode: equalizing, sampling_percentage: 1, fail_closed: false}", FIFTY, "ot=th:c", "ot=th:0"),
        ("{sampling_percentage: 1, fail_closed: false}", FIFTY, "ot=rv:40000000000000", "ot=rv:40000000000000"),
        ("{sampling_percentage: 1, fail_closed: false}", "00" * 16, "", "ot=rv:ffffffffffffff;th:0"),
        ("{sampling_percentage: 0}", FIFTY, "", None),
    ],
)
async def test_trace_states(config: str, trace_id: str, before: str, after: str | None) -> None:
    found = await kept(Signal.TRACES, config, {"trace_id": trace_id, "trace_state": before})
    assert [span["trace_state"] for span in found] == ([] if after is None else [after])


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["hash_seed", "equalizing", "proportional"])
async def test_a_greater_share_keeps_what_a_smaller_one_does(mode: str) -> None:
    choose = random.Random(3)
    spans = [{"trace_id": choose.randbytes(16).hex()} for _ in range(4_000)]
    sets = []
    for percentage in (1, 10, 50):
        found = await kept(Signal.TRACES, f"{{mode: {mode}, sampling_percentage: {percentage}}}", *spans)
        sets.append({span["trace_id"] for span in found})
        assert abs(len(found) / 40 - percentage) < 2.5
    assert sets[0] < sets[1] < sets[2]


async def test_priorities_override_the_share() -> None:
    spans = [
        {"name": n, "trace_id": FIFTY, "attributes": {"sampling.priority": p}} for n, p in (("no", 0), ("yes", "1"))
    ]
    assert [span["name"] for span in await kept(Signal.TRACES, "{sampling_percentage: 0}", *spans)] == ["yes"]
    config = "{sampling_percentage: 100, attribute_source: record, from_attribute: id, sampling_priority: p}"
    logs = [{"body": "a", "attributes": {"id": "x", "p": 0}}, {"body": "b", "attributes": {"id": "x"}}, {"body": "c"}]
    found = await kept(Signal.LOGS, config, *logs)
    assert [log["body"] for log in found] == ["b"]
    assert found[0]["attributes"]["sampling.threshold"] == "0"


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("{sampling_percentage: -1}", "sampling rate is negative"),
        ("{sampling_percentage: 1, sampling_precision: 15}", "sampling precision is too great, should be <= 14: 15"),
        ("{sampling_percentage: 1.0e-18}", "sampling rate is too small"),
    ],
)
def test_wrong_configurations(config: str, message: str) -> None:
    with pytest.raises(InvalidError, match=message):
        processor("probabilistic_sampler", config, Signal.TRACES, Sink())
