"""Calls from the commands' threads into the session's event loop, and what an interruption does to them."""

import asyncio
import contextlib
import signal
import threading

import pytest

from sextant._tools.compose.cluster.blocking import BlockingSession, Feed
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.settings import Settings
from sextant._tools.compose.signals import handling
from sextant._tools.compose.threads import Background


@pytest.fixture
def cluster(tmp_path):
    with contextlib.closing(BlockingSession(Session(Settings(data_dir=tmp_path)))) as cluster:
        yield cluster


async def hang(steps, on_start):
    try:
        on_start()
        await asyncio.Event().wait()
    finally:
        await asyncio.to_thread(steps.append, "cleaned up")


def test_an_interrupted_call_has_cleaned_up_when_the_interruption_goes_on(cluster):
    steps, main = [], threading.main_thread().ident
    with pytest.raises(KeyboardInterrupt):
        cluster.call(hang(steps, lambda: threading.Timer(0.05, signal.pthread_kill, [main, signal.SIGINT]).start()))
    assert steps == ["cleaned up"]


def test_closing_ends_the_calls_of_other_threads_and_refuses_new_ones(cluster):
    steps, has_started = [], threading.Event()
    call = Background(lambda: cluster.call(hang(steps, has_started.set)))
    has_started.wait()
    cluster.close()
    assert steps == ["cleaned up"]
    for attempt in (call.result, lambda: cluster.call(hang(steps, has_started.set))):
        with pytest.raises(RefusalError, match="interrupted"):
            attempt()


def test_a_feed_yields_its_items_and_then_the_error_of_a_task_group(cluster):
    async def fail():
        raise RefusalError("gone")

    async def produce(publish):
        publish("first")
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())

    items = Feed(cluster).of(produce)
    assert next(items) == "first"
    with pytest.raises(RefusalError, match="gone"):
        next(items)


@pytest.mark.timeout(20)
def test_a_signal_handler_may_make_a_call_while_the_main_thread_begins_one(cluster, monkeypatch):
    schedule, results = cluster._loop.call_soon_threadsafe, []

    async def echo(text):
        return text

    def schedule_after_a_signal(*arguments):
        monkeypatch.undo()
        signal.raise_signal(signal.SIGUSR1)
        schedule(*arguments)

    monkeypatch.setattr(cluster._loop, "call_soon_threadsafe", schedule_after_a_signal)
    with handling([signal.SIGUSR1], lambda _: results.append(cluster.call(echo("forwarded")))):
        results.append(cluster.call(echo("own")))
    assert results == ["forwarded", "own"]
