"""The informer's contract: order, (old, new), missed deletions, late handlers, sync, resync, barrier."""

import asyncio

import pytest

from sextant._shared.kube.client.cache.informer import DeletedFinalStateUnknown, EventHandler, SharedInformer
from sextant._shared.kube.client.cache.reflector import ReflectorSettings
from sextant._shared.kube.client.resources import PODS


def recording():
    log = []

    def on_add(obj, is_initial):
        log.append(("add", obj["metadata"]["name"], is_initial))

    def on_update(old, new):
        log.append(("update", old["metadata"]["resourceVersion"], new["metadata"]["resourceVersion"]))

    def on_delete(deleted):
        if isinstance(deleted, DeletedFinalStateUnknown):
            log.append(("missed delete", deleted.key, deleted.object["metadata"]["resourceVersion"]))
        else:
            log.append(("delete", deleted["metadata"]["name"], deleted["metadata"]["resourceVersion"]))

    return log, EventHandler(on_add, on_update, on_delete)


class Running:
    def __init__(self, client, **options):
        self.informer = SharedInformer(client, PODS, settings=ReflectorSettings(stream_lists=False), **options)

    async def __aenter__(self):
        self._task = asyncio.ensure_future(self.informer.run())
        return self.informer

    async def __aexit__(self, *_):
        self._task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await self._task


async def test_handlers_hear_old_and_new_after_the_store_has_changed(transport, client, clock, script):
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    stream = transport.stream_answer()
    seen = []
    running = Running(client)
    informer = running.informer

    def on_update(old, new):
        seen.append((old["metadata"]["resourceVersion"], informer.store.get("ns/a") is new))

    log, handler = recording()
    informer.add_handler(handler)
    informer.add_handler(EventHandler(on_update=on_update))
    async with running:
        await clock.advance(0)
        stream.push(("MODIFIED", script.pod("a", 8)), ("ADDED", script.pod("b", 9)), ("DELETED", script.pod("a", 10)))
        await clock.advance(0)
    assert log == [("add", "a", True), ("update", "3", "8"), ("add", "b", False), ("delete", "a", "10")]
    assert seen[0][0] == "3"


async def test_a_deletion_missed_while_away_is_reported_with_the_last_known_state(transport, client, clock, script):
    transport.answer(script.pod_list(7, script.pod("a", 3), script.pod("b", 4)))
    transport.refuse(410, "Expired")
    transport.answer(script.pod_list(20, script.pod("b", 4)))
    transport.stream_answer()
    running = Running(client)
    log, handler = recording()
    running.informer.add_handler(handler)
    async with running:
        await clock.advance(10)
    assert log == [("add", "a", True), ("add", "b", True), ("missed delete", "ns/a", "3"), ("update", "4", "4")]


async def test_an_object_replaced_under_its_name_is_one_update(transport, client, clock, script):
    transport.answer(script.pod_list(7, script.pod("a", 3, uid="one")))
    transport.refuse(410, "Expired")
    transport.answer(script.pod_list(20, script.pod("a", 15, uid="two")))
    transport.stream_answer()
    running = Running(client)
    log, handler = recording()
    running.informer.add_handler(handler)
    async with running:
        await clock.advance(10)
    assert log == [("add", "a", True), ("update", "3", "15")]


async def test_a_late_handler_hears_of_the_present_objects_and_has_its_own_sync(transport, client, clock, script):
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    stream = transport.stream_answer()
    async with Running(client) as informer:
        await clock.advance(0)
        assert informer.has_synced
        log, handler = recording()
        registration = informer.add_handler(handler)
        stream.push(("MODIFIED", script.pod("a", 8)))
        assert not registration.has_synced
        await clock.advance(0)
        assert registration.has_synced
    assert log == [("add", "a", True), ("update", "3", "8")]


async def test_a_failing_handler_does_not_stop_the_others(transport, client, clock, script, caplog):
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    transport.stream_answer()
    running = Running(client)

    def broken(_obj, _initial):
        raise RuntimeError("boom")

    bad = running.informer.add_handler(EventHandler(on_add=broken))
    log, handler = recording()
    running.informer.add_handler(handler)
    async with running:
        await clock.advance(0)
        assert bad.has_synced
    assert log == [("add", "a", True)]
    assert "event handler failed" in caplog.text


async def test_resync_repeats_the_store_as_updates_without_asking_the_server(transport, client, clock, script):
    transport.answer(script.pod_list(7, script.pod("a", 3)))
    transport.stream_answer()
    running = Running(client, resync_seconds=60)
    log, handler = recording()
    running.informer.add_handler(handler)
    async with running:
        await clock.advance(61)
    assert log == [("add", "a", True), ("update", "3", "3")]
    assert len(transport.requests) == 2


async def test_wait_for_returns_when_the_store_has_caught_up(transport, client, clock, script):
    transport.answer(script.pod_list(7))
    stream = transport.stream_answer()
    async with Running(client) as informer:
        await clock.advance(0)
        await informer.wait_for("7")
        waiting = asyncio.ensure_future(informer.wait_for("9"))
        later = asyncio.ensure_future(informer.wait_for("12"))
        stream.push(("ADDED", script.pod("a", 8)))
        await clock.advance(0)
        assert not waiting.done()
        stream.push(("MODIFIED", script.pod("a", 9)))
        await clock.advance(0)
        assert waiting.done()
        assert not later.done()
        stream.push(script.bookmark(100))
        await clock.advance(0)
        assert later.done()


async def test_managed_fields_are_not_kept(transport, client, clock, script):
    transport.answer(script.pod_list(7, script.pod("a", 3, managedFields=[{"manager": "x"}])))
    transport.stream_answer()
    async with Running(client) as informer:
        await clock.advance(0)
        stored = informer.store.get("ns/a")
    assert "managedFields" not in stored["metadata"]
    assert stored["kind"] == "Pod"


async def test_events_split_anywhere_are_put_together(transport, client, clock, script):
    transport.answer(script.pod_list(7))
    stream = transport.stream_answer()
    async with Running(client) as informer:
        await clock.advance(0)
        line = b'{"type":"ADDED","object":{"metadata":{"namespace":"ns","name":"a","resourceVersion":"8"}}}\n'
        for start in range(0, len(line), 7):
            stream.push_raw(line[start : start + 7])
        await clock.advance(1)
        assert informer.store.keys() == ["ns/a"]
