"""The explorer's retention by time, with a clock that jumps."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.collector import pod_output
from sextant._systems.collector.component import Signal
from sextant._systems.collector.exporters.explorer import retention
from sextant._tools.testkit.telemetry_data import exporter, payload, settings_for

HOUR = 3600
YEAR = 365 * 24 * HOUR


class SettableClock(VirtualClock):
    error = 0

    def now(self):
        return super().now() + self.error


@pytest.fixture(autouse=True)
def _without_ntp(monkeypatch):
    monkeypatch.setattr(retention, "is_confirmed", lambda _now: False)


@asynccontextmanager
async def explorer(directory, clock):
    stage = exporter("explorer", f"{{directory: {directory}}}", replace(settings_for("explorer"), clock=clock))
    try:
        yield stage
    finally:
        stage._store.close()
        stage._output.close()


async def write(stage, body):
    logs = payload(Signal.LOGS, [{"body": body}], {"service.name": "web"})
    await stage.consume(logs)
    logs.client = pod_output.READER
    await stage.consume(logs)


async def kept(stage):
    await stage._expire_in_turn()
    logs = stage._store.read(lambda connection: [row[0] for row in connection.execute("SELECT body FROM logs")])
    lines = stage._output.read(lambda connection: [row[0] for row in connection.execute("SELECT body FROM lines")])
    assert logs == lines
    return logs


async def test_records_keep_their_age_across_a_jump(tmp_path):
    clock = SettableClock()
    async with explorer(tmp_path, clock) as stage:
        for body in "abc":
            await clock.advance(20 * HOUR)
            await write(stage, body)
        clock.error = YEAR
        assert await kept(stage) == ["a", "b", "c"]
        await write(stage, "d")
    await clock.advance(HOUR)
    async with explorer(tmp_path, clock) as stage:
        assert await kept(stage) == ["a", "b", "c", "d"]
        await clock.advance(32 * HOUR)
        assert await kept(stage) == ["b", "c", "d"]
        await clock.advance(40 * HOUR)
        assert await kept(stage) == []


async def test_a_long_stop_counts_once_ntp_confirms_the_clock(tmp_path, monkeypatch):
    clock = SettableClock()
    async with explorer(tmp_path, clock) as stage:
        await write(stage, "a")
    await clock.advance(YEAR)
    async with explorer(tmp_path, clock) as stage:
        assert await kept(stage) == ["a"]
        monkeypatch.setattr(retention, "is_confirmed", lambda _now: True)
        assert await kept(stage) == []
