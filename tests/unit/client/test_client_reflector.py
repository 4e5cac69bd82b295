"""The reflector against a scripted server: every way in which a list or a watch can go wrong."""

import asyncio
import itertools

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.cache.reflector import Reflector, ReflectorSettings
from sextant._shared.kube.client.resources import PODS
from tests.support.stalls import ignoring_stalls

LISTING = ReflectorSettings(stream_lists=False)


class Sink:
    def __init__(self):
        self.log = []

    def replace(self, objects, resource_version):
        self.log.append(("replace", [o["metadata"]["name"] for o in objects], resource_version))

    def add(self, obj):
        self.log.append(("add", obj["metadata"]["name"], obj["metadata"]["resourceVersion"]))

    def update(self, obj):
        self.log.append(("update", obj["metadata"]["name"], obj["metadata"]["resourceVersion"]))

    def delete(self, obj):
        self.log.append(("delete", obj["metadata"]["name"], obj["metadata"]["resourceVersion"]))

    def bookmark(self, resource_version):
        self.log.append(("bookmark", resource_version))


@pytest.fixture
def sink():
    return Sink()


class Running:
    def __init__(self, client, sink, settings):
        self.reflector = Reflector(client, PODS, sink, settings=settings)

    async def __aenter__(self):
        self._task = asyncio.ensure_future(self.reflector.run())
        return self.reflector

    async def __aexit__(self, *_):
        self._task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await self._task


async def test_lists_the_latest_state_then_watches_from_the_list(transport, client, clock, sink, script):
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    transport.stream_answer(("MODIFIED", script.pod("a", 8)), ("DELETED", script.pod("a", 9)))
    async with Running(client, sink, LISTING) as reflector:
        await clock.advance(0)
        assert reflector.resource_version == "9"
    assert sink.log == [("replace", ["a"], "7"), ("update", "a", "8"), ("delete", "a", "9")]
    assert transport.query(0) == {"limit": "500"}
    assert transport.query(1)["resourceVersion"] == "7"
    assert transport.query(1)["allowWatchBookmarks"] == "true"
    assert 300 <= int(transport.query(1)["timeoutSeconds"]) <= 600


async def test_a_streaming_list_goes_on_as_the_watch(transport, client, clock, sink, script):
    transport.stream_answer(
        ("ADDED", script.pod("a", 3)), script.bookmark(7, initial_end=True), ("ADDED", script.pod("b", 8))
    )
    async with Running(client, sink, None):
        await clock.advance(0)
    assert sink.log == [("replace", ["a"], "7"), ("add", "b", "8")]
    assert len(transport.requests) == 1
    assert transport.query(0)["sendInitialEvents"] == "true"
    assert transport.query(0)["resourceVersionMatch"] == "NotOlderThan"


@pytest.mark.parametrize("code", [400, 422, 500])
async def test_falls_back_to_a_list_where_the_server_refuses_to_stream_one(
    transport, client, clock, sink, script, code
):
    transport.refuse(code, "Invalid")
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    async with Running(client, sink, None):
        await clock.advance(0)
    assert sink.log == [("replace", ["a"], "7")]


async def test_falls_back_to_a_list_where_the_initial_events_never_end(transport, client, clock, sink, script):
    stream = transport.stream_answer(("ADDED", script.pod("a", 3)))
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    async with Running(client, sink, None):
        await clock.advance(14)
        assert sink.log == []
        await clock.advance(2)
    assert sink.log == [("replace", ["a"], "7")]
    assert stream.is_closed


async def test_a_closed_watch_is_resumed_from_the_last_bookmark_without_a_list(transport, client, clock, sink, script):
    transport.answer(script.pod_list(7))
    transport.stream_answer(script.bookmark(50)).end()
    transport.stream_answer()
    async with Running(client, sink, LISTING):
        await clock.advance(2)
    assert [request[2].get("resourceVersion") for request in transport.requests] == [None, "7", "50"]


async def test_a_broken_watch_is_resumed_without_a_list(transport, client, clock, sink, script):
    transport.answer(script.pod_list(7))
    transport.stream_answer(("ADDED", script.pod("a", 8))).cut()
    transport.fail()
    transport.stream_answer()
    async with Running(client, sink, LISTING):
        await clock.advance(10)
    assert [request[2].get("resourceVersion") for request in transport.requests] == [None, "7", "8", "8"]


@pytest.mark.parametrize("place", ["status", "event"])
async def test_410_leads_to_a_list_not_older_than_what_was_seen(transport, client, clock, sink, script, place):
    transport.answer(script.pod_list(7))
    if place == "status":
        transport.refuse(410, "Expired")
    else:
        transport.stream_answer(("ERROR", script.failure(410, "Expired")))
    transport.answer(script.pod_list(20, script.pod("b", 19)))
    transport.stream_answer()
    async with Running(client, sink, LISTING):
        await clock.advance(5)
    assert sink.log == [("replace", [], "7"), ("replace", ["b"], "20")]
    assert transport.query(2)["resourceVersion"] == "7"


@pytest.mark.parametrize(
    ("code", "reason", "details"),
    [(410, "Expired", {}), (504, "Timeout", {"causes": [{"reason": "ResourceVersionTooLarge"}]})],
)
async def test_a_version_the_server_does_not_have_is_given_up(
    transport, client, clock, sink, script, code, reason, details
):
    transport.answer(script.pod_list(7))
    transport.refuse(410, "Expired")
    transport.refuse(code, reason, **details)
    transport.answer(script.pod_list(3))
    transport.stream_answer()
    async with Running(client, sink, LISTING):
        await clock.advance(5)
    assert "resourceVersion" not in transport.query(3)
    assert transport.query(3)["limit"] == "500"
    assert sink.log[-1] == ("replace", [], "3")


async def test_429_on_a_watch_is_waited_out_without_a_list(transport, client, clock, sink, script):
    transport.answer(script.pod_list(7))
    transport.refuse(429, "TooManyRequests")
    transport.stream_answer()
    async with Running(client, sink, LISTING):
        await clock.advance(0.5)
        assert len(transport.requests) == 2
        await clock.advance(2)
    assert [request[2].get("resourceVersion") for request in transport.requests] == [None, "7", "7"]


async def test_a_silent_connection_is_dropped_and_the_watch_resumed(transport, client, clock, sink, script):
    transport.answer(script.pod_list(7))
    dead = transport.stream_answer()
    transport.stream_answer()
    async with Running(client, sink, LISTING) as reflector:
        await clock.advance(149)
        assert reflector.idle_seconds == 149
        assert len(transport.requests) == 2
        await clock.advance(4)
        assert dead.is_closed
        assert transport.query(2)["resourceVersion"] == "7"


@pytest.mark.parametrize("turns", range(1, 20))
@ignoring_stalls
async def test_it_can_be_stopped_at_any_moment(transport, client, clock, sink, script, turns):
    """Also while it lets go of the timer of a finished streaming list."""
    transport.stream_answer(script.bookmark(7, initial_end=True))
    task = asyncio.ensure_future(Reflector(client, PODS, sink).run())
    for _ in range(turns):
        await SystemClock().sleep(0)
    task.cancel()
    done, _ = await asyncio.wait({task}, timeout=1)
    task.cancel()
    assert done


async def test_failed_lists_are_repeated_later_and_later(transport, client, clock, sink, script):
    times = []
    for _ in range(8):
        transport.fail()
    async with Running(client, sink, LISTING):
        for _ in range(400):
            times += [clock.monotonic()] * (len(transport.requests) - len(times))
            await clock.advance(0.5)
    pauses = [after - before for before, after in itertools.pairwise(times)]
    assert pauses[0] <= 2.1
    assert all(15 <= pause <= 60.5 for pause in pauses[5:8])


async def test_pages_of_a_list_come_as_one_replacement(transport, client, clock, sink, script):
    transport.answer(script.pod_list(7))
    transport.refuse(410, "Expired")
    transport.refuse(410, "Expired")
    first = script.pod_list(9, script.pod("a", 3))
    first["metadata"]["continue"] = "next"
    transport.answer(first)
    transport.answer(script.pod_list(9, script.pod("b", 4)))
    transport.stream_answer()
    async with Running(client, sink, LISTING):
        await clock.advance(5)
    assert sink.log[-1] == ("replace", ["a", "b"], "9")
    assert transport.query(4)["continue"] == "next"


@pytest.mark.parametrize("is_closed", [False, True])
async def test_a_failure_is_logged_unless_its_owner_has_closed_the_client(
    transport, client, clock, sink, caplog, is_closed
):
    """A component closes its client before its tasks are cancelled, and a clean stop must not warn."""
    transport.refuse(500, "InternalError")
    if is_closed:
        await client.close()
    async with Running(client, sink, LISTING):
        await clock.advance(0)
    assert ("list or watch failed" in caplog.text) is not is_closed


async def test_a_kind_that_is_not_served_is_logged_with_the_remedy(transport, client, clock, sink, caplog):
    transport.refuse(404, "NotFound")
    async with Running(client, sink, LISTING):
        await clock.advance(0)
    assert "does not serve the kind Pod in v1" in caplog.text
    assert "install its CustomResourceDefinition" in caplog.text
