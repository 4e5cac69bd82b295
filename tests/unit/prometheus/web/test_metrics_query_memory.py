"""A query fails before memory runs out. The shortage is only reported to it, and never real."""

import itertools
import math
import mmap
import os
import sys

import numpy as np
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.free_memory import spare_bytes
from sextant._systems.prometheus import query_memory
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.promql import Engine, Limits, TooManySamplesError
from sextant._systems.prometheus.promql.values.source import OUT_OF_MEMORY, Guard
from sextant._systems.prometheus.querycost import Budget
from sextant._systems.prometheus.web import forking

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="queries fork only on Linux"),
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
]
MIB = 1 << 20
HEAVY = "count_over_time(vector(time())[500s:1ms])"


@pytest.fixture
def spare(monkeypatch):
    return lambda size: monkeypatch.setattr(query_memory, "spare_bytes", lambda: size)


def as_rule(query):
    return Engine().instant(query, MemoryStorage(), 10**9, Budget().limits(SystemClock())).values.item()


def after_a_large_estimate(work):
    def query(limits):
        Guard(limits).expect(10_000_000)
        return work()

    return forking.QueryForker().run(query, Budget().limits(SystemClock()), lambda: True)


def test_a_rule_fails_only_if_it_is_large_and_does_not_fit(spare):
    spare(100 * MIB)
    assert as_rule(HEAVY) == 500_000
    spare(-1)
    assert as_rule("count_over_time(vector(1)[1m:1s])") == 60
    with pytest.raises(TooManySamplesError, match="too little free memory"):
        as_rule(HEAVY)


def test_a_query_that_may_not_fit_forks_and_is_judged_by_what_it_allocates(spare):
    spare(100 * MIB)
    assert (
        after_a_large_estimate(lambda: len(mmap.mmap(-1, 50 * MIB, mmap.MAP_PRIVATE)) and os.getppid()) == os.getpid()
    )
    with pytest.raises(TooManySamplesError, match="too little free memory"):
        after_a_large_estimate(lambda: np.empty(2048 * MIB, np.uint8).size)


def test_a_child_is_killed_if_it_grows_while_nothing_is_spare(spare, monkeypatch):
    def spin():
        while True:
            pass

    sizes = itertools.count(0, 10 * MIB)
    monkeypatch.setattr(query_memory, "resident_bytes", lambda pid: 0 if pid == os.getpid() else next(sizes))
    spare(-1)
    with pytest.raises(TooManySamplesError, match="too little free memory"):
        after_a_large_estimate(spin)


async def test_the_api_answers_as_for_too_many_samples(client, monkeypatch):
    monkeypatch.setattr(Budget, "limits", lambda *_: Limits(lacks_memory=lambda _size: True))
    status, answer = await client.get("/api/v1/query", query="up")
    assert (status, answer["errorType"], answer["error"]) == (422, "execution", OUT_OF_MEMORY)


@pytest.mark.parametrize(
    ("line", "limit", "usage", "prefix"),
    [
        ("0::/a/b", "a/memory.max", "memory.current", ""),
        ("4:memory:/a/b", "memory/a/memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
    ],
)
def test_spare_memory_is_the_least_of_the_machine_and_the_cgroups(tmp_path, line, limit, usage, prefix):
    assert spare_bytes(tmp_path, tmp_path) == math.inf
    (tmp_path / "meminfo").write_text(f"MemTotal: {8000 << 10} kB\nMemAvailable: {2000 << 10} kB\n")
    assert spare_bytes(tmp_path, tmp_path) == (2000 - 512) * MIB
    (tmp_path / "self").mkdir()
    (tmp_path / "self/cgroup").write_text(line)
    file = tmp_path / limit
    file.parent.mkdir(parents=True)
    file.write_text(str(1000 * MIB))
    file.with_name(usage).write_text(str(950 * MIB))
    file.with_name("memory.stat").write_text(f"{prefix}active_file {100 * MIB}\n{prefix}inactive_file {200 * MIB}\n")
    assert spare_bytes(tmp_path, tmp_path) == 250 * MIB
