"""The event loop's delay is sampled, exported, and traced to its place."""

import asyncio
import time

import pytest

from sextant._shared.foundation import exposition
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.concurrency import stall_log
from sextant._shared.foundation.concurrency.loop_delay import BUSY_INTERVAL_SECONDS, IDLE_INTERVAL_SECONDS, sample_delay


class LateClock(VirtualClock):
    async def sleep(self, seconds):
        await super().sleep(seconds + 0.03)


async def test_an_idle_process_is_sampled_rarely_and_a_busy_one_often():
    clock, delays = LateClock(), []
    sampler = asyncio.create_task(sample_delay(clock, delays.append, lambda: max(clock.monotonic() - 100, 0)))
    await clock.advance(100)
    assert len(delays) < 100 / IDLE_INTERVAL_SECONDS + 10
    await clock.advance(2 * IDLE_INTERVAL_SECONDS)
    delays.clear()
    await clock.advance(10 * (BUSY_INTERVAL_SECONDS + 0.03))
    sampler.cancel()
    assert delays[:9] == pytest.approx([0.03] * 9)


def test_the_delay_is_exported_once_it_is_sampled(monkeypatch):
    monkeypatch.setattr(exposition, "LOOP_DELAY", exposition.Histogram([0.05]))
    assert exposition.loop_delay_lines() == []
    exposition.LOOP_DELAY.record(0.03)
    assert 'sextant_event_loop_delay_seconds_bucket{le="0.05"} 1' in exposition.process_lines()


async def test_a_stall_is_logged_with_its_place(tmp_path):
    def compute():
        end = time.process_time() + 3 * stall_log.STALL_SECONDS
        while time.process_time() < end:
            pass

    clock, file = SystemClock(), tmp_path / "stalls"
    watching = asyncio.create_task(stall_log.StallLog(file, "store", clock).run())
    await clock.sleep(0)
    while f"store: {__name__}:compute < " not in file.read_text():
        compute()
        await clock.sleep(0.005)
    watching.cancel()
    assert all(int(line.split()[0]) >= 10 for line in file.read_text().splitlines())
