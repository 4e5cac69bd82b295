"""The work queue: its policy against a simple model, its shell on a virtual clock."""

import asyncio

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from sextant._shared.kube.client.workqueue import DelayedKeys, QueueState, RateLimiter, ShutDownError, WorkQueue

KEYS = st.sampled_from("abcde")


class QueueMachine(RuleBasedStateMachine):
    """The model: ready keys in order of (priority, arrival), keys in work, keys to come again."""

    def __init__(self):
        super().__init__()
        self.queue = QueueState()
        self.ready = []
        self.again = {}
        self.working = set()
        self.count = 0

    @rule(key=KEYS, priority=st.sampled_from([0, -100]))
    def add(self, key, priority):
        self.queue.add(key, priority)
        self.count += 1
        if key in self.working:
            self.again[key] = max(priority, self.again.get(key, priority))
            return
        known = next((entry for entry in self.ready if entry[2] == key), None)
        if known is None:
            self.ready.append((-priority, self.count, key))
        elif -priority < known[0]:
            self.ready.remove(known)
            self.ready.append((-priority, self.count, key))

    @precondition(lambda self: self.ready)
    @rule()
    def get(self):
        expected = min(self.ready)
        self.ready.remove(expected)
        assert self.queue.get() == expected[2]
        self.working.add(expected[2])

    @precondition(lambda self: self.working)
    @rule(data=st.data())
    def done(self, data):
        key = data.draw(st.sampled_from(sorted(self.working)))
        self.queue.done(key)
        self.working.discard(key)
        if key in self.again:
            self.count += 1
            self.ready.append((-self.again.pop(key), self.count, key))

    @invariant()
    def agrees(self):
        assert self.queue.is_ready == bool(self.ready)
        assert len(self.queue) == len(self.ready)
        assert self.queue.is_idle == (not self.ready and not self.working)


TestQueueMachine = QueueMachine.TestCase
TestQueueMachine.settings = settings(max_examples=60, deadline=None)


def test_of_several_deadlines_the_earliest_counts():
    delayed = DelayedKeys()
    delayed.add("a", 10)
    delayed.add("a", 5)
    delayed.add("a", 20)
    delayed.add("b", 7)
    assert delayed.next_due() == 5
    assert delayed.take_due(6) == [("a", 0)]
    assert delayed.take_due(100) == [("b", 0)]
    assert delayed.next_due() is None


def test_failures_slow_a_key_down_until_forgotten():
    limiter = RateLimiter()
    delays = [limiter.when("a", 0.0) for _ in range(4)]
    assert delays == [0.005, 0.01, 0.02, 0.04]
    assert limiter.when("b", 0.0) == 0.005
    limiter.forget("a")
    assert limiter.when("a", 0.0) == 0.005
    for _ in range(40):
        longest = limiter.when("c", 1e6)
    assert longest == 1000


def test_the_bucket_holds_a_burst_then_ten_a_second():
    limiter = RateLimiter(base_seconds=0)
    delays = [limiter.when(str(number), 0.0) for number in range(120)]
    assert max(delays[:100]) == 0
    assert delays[100] == pytest.approx(0.1)
    assert delays[119] == pytest.approx(2.0)


@pytest.fixture
async def queue(clock):
    queue = WorkQueue(clock)
    task = asyncio.ensure_future(queue.run())
    yield queue
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_delayed_keys_come_when_due_even_if_a_nearer_one_is_added_later(queue, clock):
    queue.add_after("late", 100)
    await clock.advance(1)
    queue.add_after("soon", 5)
    await clock.advance(4)
    assert len(queue) == 0
    await clock.advance(2)
    assert await queue.get() == "soon"
    await clock.advance(100)
    assert await queue.get() == "late"


async def test_a_waiting_worker_is_woken_once_per_key(queue, clock):
    workers = [asyncio.ensure_future(queue.get()) for _ in range(3)]
    await clock.advance(0)
    queue.add("a")
    queue.add("b")
    await clock.advance(0)
    assert sorted(worker.result() for worker in workers if worker.done()) == ["a", "b"]
    queue.shut_down()
    results = await asyncio.gather(*workers, return_exceptions=True)
    assert [type(result) for result in results].count(ShutDownError) == 1


async def test_a_cancelled_worker_hands_its_wake_up_on(queue, clock):
    first, second = (asyncio.ensure_future(queue.get()) for _ in range(2))
    await clock.advance(0)
    queue.add("a")
    first.cancel()
    assert await asyncio.wait_for(second, 1) == "a"


async def test_drain_waits_for_the_work_in_hand_and_its_repetition(queue, clock):
    queue.add("a")
    assert await queue.get() == "a"
    queue.add("a")
    draining = asyncio.ensure_future(queue.shut_down_with_drain())
    await clock.advance(0)
    queue.add("refused")
    queue.done("a")
    await clock.advance(0)
    assert not draining.done()
    assert await queue.get() == "a"
    queue.done("a")
    await draining
    with pytest.raises(ShutDownError):
        await queue.get()


async def test_a_fresh_edit_passes_ten_thousand_initial_objects(queue):
    for number in range(10_000):
        queue.add(f"old-{number}", priority=-100)
    queue.add("fresh")
    assert await queue.get() == "fresh"
