import itertools

import pytest
from opentelemetry.proto.trace.v1 import trace_pb2

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.memory import give_back
from sextant._systems.collector.component import Duration, Payload, RefusedError, Signal
from sextant._systems.collector.meter import Instruments
from sextant._systems.collector.processors.memory_limiter.config import MemoryLimiterConfig
from sextant._systems.collector.processors.memory_limiter.limiter import MemoryLimiter
from sextant._systems.collector.processors.memory_limiter.memory import total_bytes, used_bytes
from sextant._tools.testkit.telemetry import Sink, counted, settings_for

MIB = 1 << 20


def two_spans() -> Payload:
    message = trace_pb2.TracesData()
    spans = message.resource_spans.add().scope_spans.add().spans
    spans.add(name="a")
    spans.add(name="b")
    return Payload.of(Signal.TRACES, message)


async def test_it_refuses_above_the_soft_limit_and_recovers() -> None:
    clock, sink, instruments = VirtualClock(), Sink(), Instruments()
    used = 10 * MIB
    config = MemoryLimiterConfig(check_interval=Duration(1), limit_mib=100, spike_limit_mib=20)
    limiter = MemoryLimiter(
        Signal.TRACES,
        config,
        settings_for("memory_limiter", instruments=instruments, clock=clock),
        sink,
        lambda: used,
        lambda: None,
    )
    async with StandaloneHost("limiter", clock) as host:
        await limiter.start(host)
        await limiter.consume(two_spans())
        used = 81 * MIB
        await clock.advance(1)
        with pytest.raises(RefusedError, match="data refused due to high memory usage"):
            await limiter.consume(two_spans())
        used = 80 * MIB
        await clock.advance(1)
        await limiter.consume(two_spans())
        await limiter.stop()
    assert counted(instruments) == {
        "otelcol_processor_memory_limiter_accepted_spans": 4,
        "otelcol_processor_memory_limiter_refused_spans": 2,
    }
    assert len(sink.payloads) == 2


async def test_memory_is_given_back_ever_more_rarely_while_it_does_not_help() -> None:
    clock, attempts = VirtualClock(), []
    config = MemoryLimiterConfig(check_interval=Duration(1), limit_mib=100)
    limiter = MemoryLimiter(
        Signal.TRACES,
        config,
        settings_for("memory_limiter", clock=clock),
        Sink(),
        lambda: 200 * MIB,
        lambda: attempts.append(clock.monotonic()),
    )
    async with StandaloneHost("limiter", clock) as host:
        await limiter.start(host)
        await clock.advance(100)
    pauses = [later - earlier for earlier, later in itertools.pairwise(attempts)]
    assert pauses == sorted(pauses)
    assert pauses[0] <= 3
    assert pauses[-1] == 31


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        ({}, "'check_interval' must be greater than zero"),
        ({"check_interval": Duration(1)}, "'limit_mib' or 'limit_percentage' must be greater than zero"),
        (
            {"check_interval": Duration(1), "limit_mib": 5, "spike_limit_mib": 5},
            "'spike_limit_mib' must be smaller than 'limit_mib'",
        ),
    ],
)
def test_limits_without_sense_are_refused(keys: dict[str, float], problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        MemoryLimiterConfig(**keys)


@pytest.mark.slow
def test_memory_in_use_falls_when_it_is_given_back() -> None:
    held = [bytes(1000) for _ in range(100_000)]
    full = used_bytes()
    assert 50 * MIB < full < total_bytes()
    held.clear()
    give_back()
    assert used_bytes() < full - 50 * MIB
