"""Watches over WebSocket, as fabric8 and browsers open them."""

import asyncio
from types import SimpleNamespace

import orjson
import pytest

from sextant._shared.wire.http.messages import UpgradeRefusedError
from sextant._systems.kubernetes.apiserver.request.watch_socket import _EventStream
from tests.support.waits import until
from tests.unit.apiserver.conftest import CONFIG_MAPS

WATCH = f"{CONFIG_MAPS}?watch=true"


async def event_of(socket):
    message = await socket.receive()
    assert isinstance(message, str)
    event = orjson.loads(message)
    return event["type"], event["object"]["metadata"]["name"]


async def test_each_event_is_a_text_message_until_the_client_leaves(api):
    await api.config_map("a")
    socket = await api.transport.websocket(WATCH, subprotocols=["base64url.bearer.authorization.k8s.io.dA", "mine"])
    assert (socket.subprotocol, await event_of(socket)) == ("mine", ("ADDED", "a"))
    await socket.send("ignored")
    await api.config_map("b")
    await api.delete(f"{CONFIG_MAPS}/a")
    assert [await event_of(socket), await event_of(socket)] == [("ADDED", "b"), ("DELETED", "a")]
    await socket.close()
    await until(lambda: not api.server.registry.store_of("", "configmaps").kind.hub.watcher_count)


async def test_a_protobuf_event_has_no_length_and_the_timeout_closes_normally(api):
    await api.config_map("a")
    accept = [("accept", "application/vnd.kubernetes.protobuf")]
    socket = await api.transport.websocket(f"{WATCH}&timeoutSeconds=1", headers=accept)
    assert (await socket.receive()).startswith(b"\n\x05ADDED\x12")
    assert (await socket.receive(), socket.close_code) == (None, 1000)
    await socket.close()


async def test_an_initial_state_larger_than_the_buffer_arrives_whole(api):
    for name in "abcdefg":
        await api.post(CONFIG_MAPS, {"metadata": {"name": name}, "data": {"k": "x" * 900_000}})
    socket = await api.transport.websocket(WATCH)
    assert [await event_of(socket) for _ in range(7)] == [("ADDED", name) for name in "abcdefg"]
    await socket.close()


async def test_a_wrong_watch_is_refused_before_the_upgrade(api):
    with pytest.raises(UpgradeRefusedError, match="400"):
        await api.transport.websocket(f"{WATCH}&fieldSelector=absent%3D1")


async def test_a_client_that_does_not_read_is_dropped():
    async def never(*_):
        await asyncio.Event().wait()

    stream, ended = _EventStream(SimpleNamespace(send=never, receive=never), is_binary=False), []
    stream.on_closed(lambda: ended.append(stream.pending))
    for _ in range(6):
        stream.write(bytes(1 << 20))
    await stream.run()
    assert ended == [0]
