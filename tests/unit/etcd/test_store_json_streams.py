"""WebSockets and streamed requests of etcd's JSON API, and what else it tolerates."""

import asyncio
import random
from contextlib import closing

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import BodyTooLargeError, UpgradeRefusedError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.proto.codec import ProtoError
from sextant._systems.etcd.engine import PutRequest, TxnRequest
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_api.methods import Methods
from sextant._systems.etcd.factory import SERVER, StoreServerConfig
from sextant._systems.etcd.gateway import Gateway
from sextant._systems.etcd.json_streams import ObjectReader

WATCH = {"create_request": {"key": "YQ==", "range_end": "Yg==", "watch_id": 5}}


@pytest.fixture
def http_clock():
    return VirtualClock()


@pytest.fixture
async def address(store, http_clock):
    async with StandaloneHost("gateway") as host:
        gateway = Gateway(Methods(ApiContext.over(store, host)), ["http://allowed.test"])
        server = HttpServer(gateway.handle, [TCPListener("127.0.0.1", 0)], clock=http_clock, guard=None)
        async with running({"http": server}):
            yield server.addresses[0]


@pytest.fixture
async def client(address):
    client = HttpClient("http://{}:{}".format(*address))
    yield client
    await client.close()


async def post(client, path, **document):
    return orjson.loads((await client.request("POST", path, body=orjson.dumps(document))).body)


async def ask(socket, document):
    await socket.send(orjson.dumps(document).decode())
    return orjson.loads(await socket.receive())


@pytest.mark.slow
async def test_watches_come_and_go_on_a_websocket(client, store):
    socket = await client.websocket("/v3/watch")
    assert (await ask(socket, WATCH))["result"]["created"]
    assert (await ask(socket, {"cancel_request": {"watch_id": 5}}))["result"]["canceled"]
    assert (await ask(socket, WATCH))["result"]["created"]
    nested = [TxnRequest(success=tuple(PutRequest(b"a%d/%d" % (i, j)) for j in range(50))) for i in range(21)]
    await store.txn(TxnRequest(success=tuple(nested)))
    assert len(orjson.loads(await socket.receive())["result"]["events"]) == 1050
    assert (await ask(socket, {"progress_request": {}}))["result"]["watch_id"] == "-1"
    await socket.close()
    while len(store.hub):
        await SystemClock().sleep(0.005)


async def test_a_bad_message_is_told_and_ends_the_stream(client):
    socket = await client.websocket("/v3/watch")
    await ask(socket, WATCH)
    assert (await ask(socket, [1]))["error"]["code"] == 3
    assert await socket.receive() is None
    await socket.close()


@pytest.mark.slow
async def test_a_websocket_needs_a_token_and_an_allowed_origin(client):
    await post(client, "/v3/auth/user/add", name="root", password="secret")
    await post(client, "/v3/auth/user/grant", user="root", role="root")
    await post(client, "/v3/auth/enable")
    token = (await post(client, "/v3/auth/authenticate", name="root", password="secret"))["token"]
    for offered, is_served in (([], False), (["Bearer", "wrong"], False), (["Bearer", token], True)):
        socket = await client.websocket("/v3/kv/put", subprotocols=offered, headers=[("origin", "http://allowed.test")])
        assert ("header" in await ask(socket, {"key": "YQ=="})) == is_served
        await socket.close()
    with pytest.raises(UpgradeRefusedError, match="403"):
        await client.websocket("/v3/watch", headers=[("origin", "http://other.test")])


async def test_each_keep_alive_of_a_request_is_answered_however_long_it_pauses(address, store, http_clock):
    await store.lease_grant(600, 7)
    reader, writer = await asyncio.open_connection(*address)
    with closing(writer):
        writer.write(b"POST /v3/lease/keepalive HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n")
        for _ in range(3):
            writer.write(b'3\r\n{"I\r\n5\r\nD":7}\r\n')
            await reader.readuntil(b'"ID":"7","TTL":"600"}}\n')
            await http_clock.advance(30)
        writer.write(b"0\r\n\r\n")
        assert await reader.readexactly(7) == b"\r\n0\r\n\r\n"


async def objects(text, size, limit=1000):
    async def pieces():
        for at in range(0, len(text), size):
            yield text[at : at + size]

    reader, found = ObjectReader(pieces(), limit), []
    while message := await reader.next():
        found.append(orjson.loads(message))
    return found


async def test_objects_are_found_wherever_the_body_is_cut():
    rng = random.Random(1)
    for _ in range(100):
        sent = [{"".join(rng.choices('{}"\\é\n', k=5)): [{}, {"a": "\\"}]} for _ in range(3)]
        text = b"".join(orjson.dumps(item) + rng.choice([b"", b"\r\n"]) for item in sent)
        assert await objects(text, rng.randint(1, 20)) == sent
    with pytest.raises(ProtoError, match="ends inside"):
        await objects(b'{"a":', 2)
    with pytest.raises(BodyTooLargeError):
        await objects(b"{" * 20, 2, limit=10)


async def test_what_protojson_takes(client):
    await post(client, "/v3/kv/put", key="Zm9v\n", value="Ym\r\nE=\r\n")
    assert (await post(client, "/v3/kv/range", key="Zm9v"))["kvs"][0]["value"] == "YmE="
    for ttl in (60.0, "6e1", "60.00"):
        assert (await post(client, "/v3/lease/grant", TTL=ttl))["TTL"] == "60"
    for ttl in (60.5, "6e-1", "1e999", "NaN"):
        assert (await post(client, "/v3/lease/grant", TTL=ttl))["code"] == 3
    assert (await client.request("POST", "//v3/kv/put")).headers.get("location") == "/v3/kv/put"


async def test_the_member_has_etcds_default_peer_url(tmp_path):
    server = SERVER.create(StoreServerConfig(directory=tmp_path, listen=("http://127.0.0.1:0",)), {})
    async with running({"server": server}):
        client = HttpClient("http://{}:{}".format(*server.addresses[0]))
        [member] = (await post(client, "/v3/cluster/member/list"))["members"]
        await client.close()
    assert member["peerURLs"] == ["http://localhost:2380"]


@pytest.mark.parametrize("origin", ["http://other.test", "null"])
async def test_by_default_no_other_site_opens_a_websocket_on_loopback(tmp_path, origin):
    server = SERVER.create(StoreServerConfig(directory=tmp_path, listen=("http://127.0.0.1:0",)), {})
    async with running({"server": server}):
        client = HttpClient("http://{}:{}".format(*server.addresses[0]))
        with pytest.raises(UpgradeRefusedError, match="403"):
            await client.websocket("/v3/kv/put", headers=[("origin", origin)])
        await client.close()
