import asyncio

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.component import Status
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import RestartsExhaustedError, guard
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import LifecycleError, StandaloneHost, StopTimeoutError, running, start_order
from tests.support.waits import delivered


class Recorder:
    """A component that writes down what happens to it."""

    def __init__(self, name, trace, *, fail_start=None, fail_stop=None, crash_after=None, hang_stop=False):
        self.name, self.trace = name, trace
        self.fail_start, self.fail_stop, self.crash_after, self.hang_stop = (
            fail_start,
            fail_stop,
            crash_after,
            hang_stop,
        )

    async def start(self, host):
        self.trace.append(f"start {self.name}")
        if self.fail_start:
            raise self.fail_start
        host.spawn(self._work(host), name="work")

    async def _work(self, host):
        try:
            await host.clock.sleep(self.crash_after if self.crash_after is not None else 1e9)
            raise ValueError(f"{self.name} crashed")
        finally:
            self.trace.append(f"work of {self.name} ended")

    async def stop(self):
        if self.hang_stop:
            await asyncio.Event().wait()
        self.trace.append(f"stop {self.name}")
        if self.fail_stop:
            raise self.fail_stop


async def test_starts_in_order_of_need_and_stops_in_reverse():
    trace = []
    components = {name: Recorder(name, trace) for name in ("api", "store", "node")}
    async with running(components, {"api": ["store"], "node": ["api"]}, clock=VirtualClock()) as lifecycle:
        assert trace == ["start store", "start api", "start node"]
        assert lifecycle.is_ready
        await VirtualClock().sleep(0)
        trace.clear()
    assert [line for line in trace if line.startswith("stop")] == ["stop node", "stop api", "stop store"]
    assert len([line for line in trace if line.startswith("work")]) == 3
    assert {status for status, _ in lifecycle.statuses.values()} == {Status.STOPPED}


async def test_a_failed_start_stops_what_had_started():
    trace = []
    components = {
        "a": Recorder("a", trace),
        "b": Recorder("b", trace, fail_start=SextantError("no port")),
        "c": Recorder("c", trace),
    }
    with pytest.raises(SextantError, match="no port"):
        async with running(components, {"b": ["a"], "c": ["b"]}, clock=VirtualClock()):
            pytest.fail("the block must not run")
    assert [line for line in trace if not line.startswith("work")] == ["start a", "start b", "stop b", "stop a"]


async def test_a_crash_in_a_task_ends_the_block_with_its_error():
    trace = []
    clock = VirtualClock()
    components = {"a": Recorder("a", trace), "b": Recorder("b", trace, crash_after=5)}
    with pytest.raises(ValueError, match="b crashed"):  # noqa: PT012
        async with running(components, clock=clock):
            await clock.advance(10)
            await asyncio.Event().wait()
    assert "stop a" in trace
    assert asyncio.current_task().cancelling() == 0


async def test_errors_of_block_and_stops_come_together():
    trace = []
    components = {"a": Recorder("a", trace, fail_stop=OSError("disk")), "b": Recorder("b", trace)}
    with pytest.raises(BaseExceptionGroup) as info:
        async with running(components, clock=VirtualClock()):
            raise KeyError("body")
    assert [type(error) for error in info.value.exceptions] == [KeyError, OSError]
    assert "stop b" in trace


async def test_a_stop_that_hangs_is_left_behind_at_its_deadline():
    trace = []
    components = {"a": Recorder("a", trace), "b": Recorder("b", trace, hang_stop=True)}
    with pytest.raises(StopTimeoutError, match=r"'b' did not stop within 0.05 s"):
        async with running(components, {"b": ["a"]}, clock=VirtualClock(), stop_seconds=0.05):
            pass
    assert trace[-1].endswith("a ended") or trace[-1] == "stop a"


async def test_cancelling_the_block_still_stops_everything():
    trace = []

    async def program():
        async with running({"a": Recorder("a", trace)}, clock=VirtualClock()):
            await asyncio.Event().wait()

    task = asyncio.get_running_loop().create_task(program())
    await delivered()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert "stop a" in trace


def test_unknown_and_circular_requirements_are_told():
    trace = []
    components = {"a": Recorder("a", trace), "b": Recorder("b", trace)}
    with pytest.raises(LifecycleError, match=r"'a' requires unknown component 'x' \(valid values: \['a', 'b'\]\)"):
        start_order(components, {"a": ["x"]})
    with pytest.raises(LifecycleError, match="require each other: "):
        start_order(components, {"a": ["b"], "b": ["a"]})


async def test_standalone_host_cancels_its_tasks_at_the_end():
    ended = []

    async def work():
        try:
            await asyncio.Event().wait()
        finally:
            ended.append(True)

    async with StandaloneHost("x", VirtualClock()) as host:
        host.spawn(work(), name="w")
        host.report(Status.READY, "fine")
        await VirtualClock().sleep(0)
        assert host.statuses == {"x": (Status.READY, "fine")}
    assert ended == [True]


async def test_standalone_host_raises_the_crash():
    async def crash():
        raise ValueError("boom")

    with pytest.raises(ValueError, match="boom"):  # noqa: PT012
        async with StandaloneHost("x") as host:
            host.spawn(crash(), name="c")
            await asyncio.Event().wait()


async def test_standalone_host_lets_errors_of_the_block_through():
    with pytest.raises(KeyError):
        async with StandaloneHost("x"):
            raise KeyError("body")


async def test_guard_restarts_with_growing_delays_until_success():
    clock, starts = VirtualClock(), []

    async def flaky():
        starts.append(clock.monotonic())
        if len(starts) < 4:
            raise ValueError("again")

    async with StandaloneHost("g", clock) as host:
        host.spawn(guard("flaky", flaky, clock, Backoff(1, 60, 2, jitter=0), host.logger), name="guard")
        await clock.advance(20)
    assert starts == [0, 1, 3, 7]


async def test_guard_gives_up_beyond_its_intensity():
    clock = VirtualClock()

    async def broken():
        raise ValueError("always")

    with pytest.raises(RestartsExhaustedError, match="broken failed 3 times within 300 s: ValueError: always"):  # noqa: PT012
        async with StandaloneHost("g", clock) as host:
            host.spawn(guard("broken", broken, clock, Backoff(jitter=0), host.logger, max_restarts=2), name="guard")
            await clock.advance(20)
            await asyncio.Event().wait()
