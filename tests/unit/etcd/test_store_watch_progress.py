"""The order of events and progress responses on a gRPC watch stream."""

import asyncio

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_api.watches import NO_ID, WatchService
from sextant._systems.etcd.etcd_proto.messages import SCHEMA


class RecordedCall:
    """A call that notes the watch id of each response."""

    pending, is_done = 0, False

    def __init__(self):
        self.ids = asyncio.Queue()

    def send(self, message):
        self.ids.put_nowait(SCHEMA["WatchResponse"].decode(message).get("watch_id", 0))

    def send_framed(self, framed):
        self.send(framed[5:])


@pytest.mark.uncompiled
async def test_delayed_progress_follows_the_events_of_every_watch(store):
    async with StandaloneHost("watches") as host:
        call = RecordedCall()
        stream = WatchService(ApiContext.over(store, host)).open(call, Caller())
        for request in (
            {"create_request": {"key": b"a", "start_revision": 3}},
            {"create_request": {"key": b"a", "prev_kv": True}},
            {"progress_request": {}},
        ):
            stream.on_message(SCHEMA["WatchRequest"].encode(request))
        await store.put(PutRequest(b"unwatched"))
        await store.put(PutRequest(b"a"))
        created, published = [0, 1], [0, 1, NO_ID]
        assert [await call.ids.get() for _ in range(5)] == created + published
        stream.on_end(None)
