"""Heavy queries move to processes of their own."""

import asyncio
import os
import signal
import sys
import threading
from contextlib import suppress

import pytest

from sextant._systems.prometheus.promql import Limits, QueryCanceledError, QueryError, QueryTimeoutError
from sextant._systems.prometheus.web import forking, queries

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="queries fork only on Linux"),
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
]


@pytest.fixture(autouse=True)
def every_query_is_heavy(monkeypatch):
    monkeypatch.setattr(forking, "IN_PROCESS_SECONDS", 0.0)


def run(work, limits=None, *, may_fork=True):
    def checked(limits):
        limits.is_canceled()
        return work()

    return forking.QueryForker().run(checked, limits or Limits(), lambda: may_fork)


def spin():
    while True:
        pass


def test_the_child_has_a_lower_priority_and_none_of_the_servers_files(tmp_path):
    def look():
        with suppress(OSError):
            return os.fstat(file.fileno())
        return os.getppid(), os.nice(0)

    with (tmp_path / "lock").open("w") as file:
        assert run(look) == (os.getpid(), min(os.nice(0) + forking.NICENESS, 19))
    assert run(os.getpid, may_fork=False) == os.getpid()


@pytest.mark.slow
def test_failures_of_the_child_are_reported():
    with pytest.raises(RuntimeError, match="ZeroDivisionError"):
        run(lambda: 1 / 0)
    with pytest.raises(QueryError, match="was ended by signal 9"):
        run(lambda: os.kill(os.getpid(), signal.SIGKILL))


@pytest.mark.parametrize(("limit", "error"), [("is_canceled", QueryCanceledError), ("is_timed_out", QueryTimeoutError)])
def test_a_child_that_must_stop_is_killed_and_reaped(limit, error, monkeypatch):
    children, fork = [], os.fork
    monkeypatch.setattr(os, "fork", lambda: children.append(fork()) or children[0])
    with pytest.raises(error):
        run(spin, Limits(**{limit: lambda: True}))
    with pytest.raises(ChildProcessError):
        os.waitpid(children[0], os.WNOHANG)


def test_a_query_whose_child_waits_for_an_inherited_lock_runs_again(monkeypatch):
    monkeypatch.setattr(forking, "STUCK_SECONDS", 0.1)
    server, lock = os.getpid(), threading.Lock()
    with lock:
        assert run(lambda: os.getpid() == server or lock.acquire()) is True


def test_a_query_goes_on_if_the_fork_fails(monkeypatch):
    def refuse():
        raise BlockingIOError

    monkeypatch.setattr(os, "fork", refuse)
    assert run(os.getpid) == os.getpid()


@pytest.mark.slow
async def test_results_annotations_and_errors_come_back_from_the_child(client):
    status, answer = await client.get("/api/v1/query", query='rate(up{job="a"}[20m]) > bool 0', stats="all")
    assert (status, answer["data"]["result"][0]["value"][1]) == (200, "1")
    assert answer["data"]["stats"]["samples"]["samplesRead"] == 2
    assert "might not be a counter" in answer["infos"][0]
    status, answer = await client.get("/api/v1/query", query="up + on () up")
    assert (status, answer["errorType"]) == (422, "execution")


@pytest.mark.slow
async def test_the_server_works_while_a_query_never_yields_its_interpreter(client, monkeypatch, tmp_path):
    def hold_the_interpreter(*_):
        (tmp_path / "new").write_text(str(os.getpid()))
        (tmp_path / "new").rename(tmp_path / "pid")
        assert os.getpid() != server
        sys.setswitchinterval(1000)
        spin()

    server = os.getpid()
    with monkeypatch.context() as patch:
        patch.setattr(queries, "render_pieces", hold_the_interpreter)
        heavy = asyncio.create_task(client.get("/api/v1/query", query="up"))
        while not (tmp_path / "pid").exists():
            assert (await client.get("/-/healthy"))[0] == 200
    child = int((tmp_path / "pid").read_text())
    assert child != server
    try:
        client.add("fresh", [1])
        assert await client.found("fresh")
        assert not heavy.done()
    finally:
        os.kill(child, signal.SIGKILL)
    assert (await heavy)[0] == 422
