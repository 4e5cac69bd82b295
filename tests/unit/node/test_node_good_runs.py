"""What a node remembers of good runs' logs."""

from sextant._systems.kubernetes.node.logs import good_runs
from sextant._systems.kubernetes.node.logs.good_runs import GoodRuns, without_lines
from sextant._systems.kubernetes.node.pod.spec import log_directory


def pod(run, namespace="shop"):
    status = {"name": "web", "ready": True, "state": {"running": {}}, "containerID": f"sextant://{run}"}
    return {"metadata": {"namespace": namespace, "name": "web", "uid": run}, "status": {"containerStatuses": [status]}}


async def test_only_lines_that_the_last_good_run_lacked_are_left(tmp_path):
    async def pieces():
        yield b"2027-01-02T00:00:00.5Z started in 9 ms\n2027-01-02T00:00:00.6Z no lic"
        yield b"ence\n"

    folder = log_directory(pod("a"), tmp_path) / "web"
    folder.mkdir(parents=True)
    (folder / "0.log").write_text("2027-01-01T00:00:00Z stdout F started in 12 ms\n")
    runs = GoodRuns()
    await runs.observe([pod("a")], tmp_path)
    assert runs.lines_before(pod("b"), "web", "b") is None
    for run in "abb":
        await runs.observe([pod(run)], tmp_path)
    known = runs.lines_before(pod("b"), "web", "b")
    assert [piece async for piece in without_lines(pieces(), known)] == [b"2027-01-02T00:00:00.6Z no licence\n"]
    assert runs.lines_before(pod("b", "other"), "web", "b") is None


async def test_the_oldest_workload_is_forgotten(tmp_path, monkeypatch):
    monkeypatch.setattr(good_runs, "MAX_CONTAINERS", 2)
    runs, pods = GoodRuns(), [pod(name, name) for name in "abc"]
    for _ in range(2):
        await runs.observe(pods, tmp_path)
    assert [runs.lines_before(one, "web", "next") is None for one in pods] == [True, False, False]


async def test_a_line_without_an_end_is_neither_lost_nor_held_whole():
    async def pieces():
        for _ in range(100):
            yield b"x" * 10_000
        yield b"no licence"

    passed = [piece async for piece in without_lines(pieces(), frozenset())]
    assert b"".join(passed) == b"x" * 1_000_000 + b"no licence"
    assert max(map(len, passed)) < 100_000


async def test_an_unreadable_log_does_not_stop_the_housekeeping(tmp_path):
    (log_directory(pod("a"), tmp_path) / "web" / "0.log").mkdir(parents=True)
    runs = GoodRuns()
    for _ in range(2):
        await runs.observe([pod("a")], tmp_path)
    assert not runs.lines_before(pod("b"), "web", "b")
