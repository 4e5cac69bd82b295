"""Time that stands still while the test's process does, for tests of short limits over real sockets.

A virtual clock runs ahead of sockets and threads; the machine's runs on while a busy machine lets the process wait.
This one goes with the machine's as long as the event loop turns, and a stall of any length counts as ``LONGEST_STEP``.
Other processes keep the machine's time: a lease that a real etcd counts down is not helped by it.
"""

import asyncio

import pytest

from sextant._shared.foundation.clock import SystemClock

TICK = 0.002
LONGEST_STEP = 0.01
_machine_time = SystemClock.monotonic

ignoring_stalls = pytest.mark.usefixtures("steady_time")
# for limits of seconds in a loop that is hard at work, whose long turns are no stalls
with_long_turns = pytest.mark.parametrize("steady_time", [0.1], indirect=True, ids=["steady"])


class SteadyTime:
    """Monotonic time that ticks by a loop's ``call_later``. Any thread may read it."""

    def __init__(self, call_later, longest_step):
        self.schedule, self._longest_step = call_later, longest_step
        self._last_tick = (_machine_time(),) * 2

    def now(self):
        ours, machines = self._last_tick
        return ours + min(_machine_time() - machines, self._longest_step)

    def call_at(self, when, callback, *arguments, context=None):
        return Timer(self, when, lambda: callback(*arguments), context)

    def call_later(self, seconds, callback, *arguments, context=None):
        return self.call_at(self.now() + seconds, callback, *arguments, context=context)

    def stop(self):
        """Go on at the machine's pace, for the timers that are left."""
        self._ticker.cancel()
        self.now = _machine_time

    def tick(self):
        # in this order the next tick is due within a step, wherever a stall comes
        self._ticker = self.schedule(TICK, self.tick)
        self._last_tick = self.now(), _machine_time()


class Timer:
    """A timer of uvloop, which asks nobody for the time: it is set again when it comes early."""

    def __init__(self, time, when, callback, context):
        self._time, self._when, self._callback, self._context = time, when, callback, context
        self._set()

    def when(self):
        return self._when

    def cancel(self):
        self._handle.cancel()

    def _set(self):
        self._handle = self._time.schedule(self._when - self._time.now(), self._fire, context=self._context)

    def _fire(self):
        if self._time.now() < self._when:
            self._set()
        else:
            self._callback()


@pytest.fixture
async def steady_time(request):
    """``SystemClock.monotonic`` and the timers of the test's loop leave out the stalls of this process."""
    loop = asyncio.get_running_loop()
    time = SteadyTime(loop.call_later, getattr(request, "param", LONGEST_STEP))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SystemClock, "monotonic", staticmethod(time.now))
        patch.setattr(loop, "time", time.now)
        if not isinstance(loop, asyncio.BaseEventLoop):
            patch.setattr(loop, "call_at", time.call_at)
            patch.setattr(loop, "call_later", time.call_later)
        time.tick()
        yield
        time.stop()
