"""Large revisions go from a real etcd to the store, and both take the same unusual requests."""

import orjson
import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, TxnRequest
from sextant._systems.etcd.etcd_client import EtcdEngine
from tests.support.etcd_servers import etcd_server, needs_etcd, patience, sextant_server

pytestmark = [pytest.mark.long, needs_etcd]


async def write(server):
    puts = TxnRequest(success=tuple(PutRequest(b"j/%d" % number, lease=7) for number in range(5000)))
    async with running({"client": (client := EtcdEngine([server.address], patience()))}):
        await client.lease_grant(600, 7)
        await client.txn(puts)
        await client.txn(TxnRequest(success=(DeleteRangeRequest(b"j/", b"j0"), PutRequest(b"foo", b"last"))))
        await client.txn(puts)
        await client.lease_revoke(7)


async def answers(server):
    client = HttpClient(f"http://{server.address}")
    socket = await client.websocket("/v3/watch")
    await socket.send('{"create_request": {"key": "Zm9v\\n", "start_revision": 1}}')
    assert orjson.loads(await socket.receive())["result"]["created"]
    found = [orjson.loads(await socket.receive())["result"]["events"]]
    await socket.close()
    for revision in range(2, 6):
        body = orjson.dumps({"key": "AA==", "range_end": "AA==", "revision": revision})
        found.append(orjson.loads((await client.request("POST", "/v3/kv/range", body=body)).body)["kvs"])
    found.append((await client.request("GET", "//x/../version?a=b")).headers.get("location"))
    await client.close()
    return found


async def test_the_directory_of_a_killed_etcd_is_imported(tmp_path):
    with etcd_server(tmp_path, "--max-txn-ops=5000") as etcd:
        await write(etcd)
        expected = await answers(etcd)
        etcd.kill()
    ours = sextant_server(next(tmp_path.rglob("member")).parent).start()
    try:
        ours.wait_until_healthy(120)
        assert await answers(ours) == expected
    finally:
        ours.kill()
