"""Watches: what is told, in which order, and how they end."""

import asyncio

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.etcd.engine import RangeRequest
from sextant._systems.kubernetes.apiserver.cache.cacher import RING_MINIMUM, RING_SECONDS, WatchCache
from tests.support.stalls import ignoring_stalls

from .conftest import Events, running_api

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
PARTIAL = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"


async def test_from_now_begins_with_the_present_state(api):
    await api.config_map("a")
    events = await api.watch(CONFIG_MAPS)
    await api.config_map("b")
    await api.patch(f"{CONFIG_MAPS}/a", {"data": {"x": "y"}})
    await api.delete(f"{CONFIG_MAPS}/b")
    assert await events.take(4) == [("ADDED", "a"), ("ADDED", "b"), ("MODIFIED", "a"), ("DELETED", "b")]


async def test_from_a_revision_tells_only_what_came_after(api):
    first = await api.config_map("a")
    await api.config_map("b")
    events = await api.watch(f"{CONFIG_MAPS}?resourceVersion={first['metadata']['resourceVersion']}")
    assert await events.take(1) == [("ADDED", "b")]


async def test_a_deletion_carries_its_own_revision(api):
    created = await api.config_map("a")
    events = await api.watch(f"{CONFIG_MAPS}?resourceVersion={created['metadata']['resourceVersion']}")
    await api.delete(f"{CONFIG_MAPS}/a")
    event = await events.next()
    assert event["type"] == "DELETED"
    assert int(event["object"]["metadata"]["resourceVersion"]) > int(created["metadata"]["resourceVersion"])
    assert event["object"]["data"] == created["data"]


async def test_entering_and_leaving_a_selector(api):
    await api.config_map("a", labels={"color": "red"})
    events = await api.watch(f"{CONFIG_MAPS}?labelSelector=color=blue")
    for color in ("blue", "blue2", "blue"):
        await api.patch(f"{CONFIG_MAPS}/a", {"metadata": {"labels": {"color": color}}})
    await api.delete(f"{CONFIG_MAPS}/a")
    seen = [await events.next() for _ in range(4)]
    assert [event["type"] for event in seen] == ["ADDED", "DELETED", "ADDED", "DELETED"]
    left = seen[1]["object"]["metadata"]
    assert left["labels"] == {"color": "blue"}
    assert int(left["resourceVersion"]) > int(seen[0]["object"]["metadata"]["resourceVersion"])


async def test_scopes_do_not_mix(api):
    mine = await api.watch(CONFIG_MAPS)
    everything = await api.watch("/api/v1/configmaps")
    one = await api.watch(f"{CONFIG_MAPS}?fieldSelector=metadata.name=b")
    await api.config_map("a", namespace="other")
    await api.config_map("b")
    assert await mine.take(1) == [("ADDED", "b")]
    assert await everything.take(2) == [("ADDED", "a"), ("ADDED", "b")]
    assert await one.take(1) == [("ADDED", "b")]


async def test_streaming_list_ends_with_its_bookmark(api):
    await api.config_map("a")
    query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    events = await api.watch(f"{CONFIG_MAPS}?{query}")
    assert await events.take(1) == [("ADDED", "a")]
    bookmark = await events.next()
    assert bookmark["type"] == "BOOKMARK"
    assert bookmark["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
    assert (bookmark["object"]["kind"], bookmark["object"]["apiVersion"]) == ("ConfigMap", "v1")
    await api.config_map("b")
    assert await events.take(1) == [("ADDED", "b")]


@pytest.mark.slow
async def test_a_large_initial_state_arrives_whole_and_in_order(api):
    for n in range(40):
        await api.post(CONFIG_MAPS, {"metadata": {"name": f"c{n:02}"}, "data": {"k": "x" * 20_000}})
    query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    events = await api.watch(f"{CONFIG_MAPS}?{query}")
    await api.config_map("late")
    assert await events.take(40) == [("ADDED", f"c{n:02}") for n in range(40)]
    assert (await events.next())["type"] == "BOOKMARK"
    assert await events.take(1) == [("ADDED", "late")]


@pytest.mark.parametrize(
    "query",
    [
        "sendInitialEvents=true",
        "sendInitialEvents=true&resourceVersionMatch=Exact",
        "resourceVersionMatch=NotOlderThan&resourceVersion=1",
        "continue=abc",
    ],
)
async def test_contradictions_are_refused(api, query):
    reply = await api.get(f"{CONFIG_MAPS}?watch=1&{query}")
    assert (reply.status, reply.json["reason"]) == (422, "Invalid")


async def test_a_revision_that_is_forgotten(api):
    await api.config_map("a")
    for n in range(5):
        await api.patch(f"{CONFIG_MAPS}/a", {"data": {"n": str(n)}})
    await api.server.engine.compact((await api.server.engine.range(RangeRequest(b"\0"))).revision)
    events = await api.watch(f"{CONFIG_MAPS}?resourceVersion=2")
    event = await events.next()
    assert event["type"] == "ERROR"
    assert (event["object"]["code"], event["object"]["reason"]) == (410, "Expired")
    assert event["object"]["message"].startswith("too old resource version: 2 (")
    assert await events.next() is None


async def test_recent_history_survives_a_cold_cache(api):
    """The cache of a kind starts with the first list or watch; revisions from before that still work."""
    created = await api.config_map("a")
    await api.config_map("b")
    events = await api.watch(f"{CONFIG_MAPS}?resourceVersion={created['metadata']['resourceVersion']}")
    assert await events.take(1) == [("ADDED", "b")]


async def test_tables_name_their_columns_once(api):
    await api.config_map("a")
    events = await api.watch(CONFIG_MAPS, accept=TABLE)
    await api.config_map("b")
    first, second = await events.next(), await events.next()
    assert [column["name"] for column in first["object"]["columnDefinitions"]] == ["Name", "Data", "Age"]
    assert second["object"]["columnDefinitions"] is None
    assert [event["object"]["rows"][0]["cells"][0] for event in (first, second)] == ["a", "b"]


async def test_metadata_only(api):
    events = await api.watch(CONFIG_MAPS, accept=PARTIAL)
    await api.config_map("a")
    event = await events.next()
    assert event["object"]["kind"] == "PartialObjectMetadata"
    assert "data" not in event["object"]


@pytest.mark.slow
async def test_bookmarks_and_the_end_of_the_time(tmp_path):
    clock = VirtualClock()
    async with running_api(tmp_path, clock) as api:
        events = await api.watch(f"{CONFIG_MAPS}?allowWatchBookmarks=true&timeoutSeconds=90")
        quiet = await api.watch(f"{CONFIG_MAPS}?timeoutSeconds=90")
        await clock.advance(61)
        bookmark = await events.next()
        assert bookmark["type"] == "BOOKMARK"
        created = await api.config_map("a")
        assert await events.take(1) == [("ADDED", "a")]
        await clock.advance(30)
        last = await events.next()
        assert last["type"] == "BOOKMARK"
        assert last["object"]["metadata"]["resourceVersion"] == created["metadata"]["resourceVersion"]
        assert await events.next() is None
        assert await quiet.take(1) == [("ADDED", "a")]
        assert await quiet.next() is None


async def test_watchers_of_one_selection_share_frames(api):
    streams = [await api.watch(CONFIG_MAPS) for _ in range(50)]
    hub = api.server.registry.lookup("", "v1", "configmaps").store.kind.hub
    assert hub.watcher_count == 50
    await api.config_map("a")
    for events in streams:
        assert await events.take(1) == [("ADDED", "a")]
    for events in streams:
        await events.stream.close()
    assert hub.watcher_count == 0


@pytest.mark.slow
@ignoring_stalls
async def test_replaying_any_revision_gives_the_list(api):
    revisions = []
    for n in range(6):
        created = await api.config_map(f"c{n}")
        revisions.append(created["metadata"]["resourceVersion"])
        if n % 2:
            await api.delete(f"{CONFIG_MAPS}/c{n - 1}")
            await api.patch(f"{CONFIG_MAPS}/c{n}", {"data": {"n": str(n)}})
    listed = (await api.get(CONFIG_MAPS)).json
    wanted = {item["metadata"]["name"]: item for item in listed["items"]}
    for revision in revisions:
        start = (await api.get(f"{CONFIG_MAPS}?resourceVersion={revision}&resourceVersionMatch=Exact")).json["items"]
        state = {item["metadata"]["name"]: item for item in start}
        events = await api.watch(f"{CONFIG_MAPS}?resourceVersion={revision}&timeoutSeconds=1")
        while (event := await events.next()) is not None:
            name = event["object"]["metadata"]["name"]
            if event["type"] == "DELETED":
                del state[name]
            else:
                state[name] = event["object"]
        assert state == wanted


@pytest.mark.slow
async def test_a_quiet_ring_lets_go_of_large_objects(tmp_path):
    clock = VirtualClock()
    async with running_api(tmp_path, clock) as api:
        cache: WatchCache = api.server.registry.lookup("", "v1", "configmaps").store.kind.cache
        first = int((await api.config_map("a"))["metadata"]["resourceVersion"])
        for letter in "abc":
            await api.patch(f"{CONFIG_MAPS}/a", {"data": {"n": letter * 600_000}})
        await cache.fresh()
        assert len(cache.changes_after(first)) == 3
        await clock.advance(RING_SECONDS + 1)
        await api.patch("/api/v1/namespaces/default", {"metadata": {"labels": {"a": "b"}}})
        await cache.fresh()
        with pytest.raises(StatusError, match="too old"):
            cache.changes_after(first)


@pytest.mark.slow
async def test_the_ring_forgets_by_age_and_by_number(tmp_path):
    clock = VirtualClock()
    async with running_api(tmp_path, clock) as api:
        cache: WatchCache = api.server.registry.lookup("", "v1", "configmaps").store.kind.cache
        first = await api.config_map("a")
        events = await api.watch(CONFIG_MAPS)
        for n in range(RING_MINIMUM + 50):
            await api.patch(f"{CONFIG_MAPS}/a", {"data": {"n": str(n)}})
        await events.take(RING_MINIMUM + 51)
        assert len(cache.changes_after(int(first["metadata"]["resourceVersion"]))) == RING_MINIMUM + 50
        await clock.advance(RING_SECONDS + 1)
        latest = (await api.patch(f"{CONFIG_MAPS}/a", {"data": {"n": "last"}})).json["metadata"]["resourceVersion"]
        await cache.at_least(int(latest))
        with pytest.raises(StatusError) as refusal:
            cache.changes_after(int(first["metadata"]["resourceVersion"]))
        assert refusal.value.code == 410
        assert len(cache.changes_after(int(latest) - 50)) == 50


async def test_the_old_path_of_a_watch(api):
    await api.config_map("a")
    await api.config_map("b")
    events = Events(await api.transport.stream("GET", "/api/v1/watch/namespaces/default/configmaps/b"))
    assert await events.take(1) == [("ADDED", "b")]
    await api.delete(f"{CONFIG_MAPS}/a")
    await api.delete(f"{CONFIG_MAPS}/b")
    assert await events.take(1) == [("DELETED", "b")]


async def test_both_forms_of_events_are_the_same_objects(api):
    old = await api.watch("/api/v1/namespaces/default/events")
    new = await api.watch("/apis/events.k8s.io/v1/namespaces/default/events")
    involved = {"kind": "Pod", "namespace": "default", "name": "p"}
    body = {"metadata": {"name": "e"}, "involvedObject": involved, "message": "hello", "reason": "R", "type": "Normal"}
    assert (await api.post("/api/v1/namespaces/default/events", body)).status == 201
    assert (await old.next())["object"]["message"] == "hello"
    converted = (await new.next())["object"]
    assert (converted["note"], converted["apiVersion"]) == ("hello", "events.k8s.io/v1")
    assert converted["regarding"]["name"] == "p"


@pytest.mark.slow
async def test_history_is_compacted_but_not_at_once(tmp_path):
    clock = VirtualClock()
    async with running_api(tmp_path, clock) as api:
        created = await api.config_map("a")
        await clock.advance(301)
        await api.config_map("b")
        exact = f"{CONFIG_MAPS}?resourceVersionMatch=Exact&resourceVersion={created['metadata']['resourceVersion']}"
        assert (await api.get(exact)).status == 200
        while (expired := await api.get(exact)).status == 200:
            await clock.advance(301)
            await SystemClock().sleep(0.02)  # the store compacts in real time
        assert expired.message == "The resourceVersion for the provided list is too old."


@pytest.mark.uncompiled
async def test_an_observer_misses_nothing_over_a_compaction(api):
    """A cache that has lost its place tells its observers the differences."""
    seen = {}

    def observe(event):
        name = event.object["metadata"]["name"]
        if event.type == "DELETED":
            del seen[name]
        else:
            seen[name] = event.object["metadata"]["resourceVersion"]

    store = api.server.registry.lookup("", "v1", "configmaps").store
    for name in ("a", "b", "c"):
        await api.config_map(name)
    await store.observe(observe)
    cache = store.kind.cache
    cache._watch.cancel = lambda: None  # the loop below replaces the watch itself
    await api.delete(f"{CONFIG_MAPS}/a")
    await api.patch(f"{CONFIG_MAPS}/b", {"data": {"x": "y"}})
    await api.config_map("d")
    await cache._load()
    listed = (await api.get(CONFIG_MAPS)).json["items"]
    assert seen == {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in listed}


async def test_a_revision_that_arrives_with_the_timeout_is_not_too_large():
    clock = VirtualClock()
    cache = WatchCache(None, b"/registry/", clock, lambda *_: None)
    waiting = asyncio.create_task(cache._wait(5, 3))
    await SystemClock().sleep(0)
    cache.revision = 5
    await clock.advance(3)
    await waiting
