"""/metrics as etcd's dashboards and alerts read it."""

import asyncio
import re
from contextlib import aclosing

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GrpcChannel, GrpcError
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.etcd.engine import PutRequest, WatchRequest
from sextant._systems.etcd.etcd_client import EtcdEngine, EtcdOptions
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.factory import SERVER, StoreServerConfig
from tests.support.waits import becomes

_SAMPLE = re.compile(r'([a-z_]+)((?:\{(?:[a-z_]+="[^"]*",?)*\})?) ([0-9.e+-]+)')

# what the queries of etcd's monitoring mixin select, but for those about other members
ASKED = [
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    'etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"}',
    'etcd_disk_backend_commit_duration_seconds_bucket{le="+Inf"}',
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "process_resident_memory_bytes",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_mvcc_delete_total",
    "etcd_server_slow_apply_total",
    "os_fd_used",
    "os_fd_limit",
    'etcd_server_client_requests_total{client_api_version="unknown",type="unary"}',
    'grpc_server_started_total{grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}',
    'grpc_server_handled_total{grpc_code="OK",grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}',
    'grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}',
    'grpc_server_started_total{grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}',
]


@pytest.fixture
async def address(tmp_path):
    server = SERVER.create(StoreServerConfig(directory=tmp_path / "data", listen=("http://127.0.0.1:0",)), {})
    async with running({"store-server": server}):
        yield "{}:{}".format(*server.addresses[0])


async def scrape(address):
    """Return every sample; what is not one, or belongs to no metric that was announced, fails."""
    client = HttpClient(f"http://{address}")
    reply = await client.request("GET", "/metrics")
    await client.close()
    assert reply.headers.get("content-type") == "text/plain; version=0.0.4; charset=utf-8"
    samples, announced = {}, ""
    for line in reply.body.decode().splitlines():
        if line.startswith("# TYPE "):
            announced = line.split()[2]
        elif not line.startswith("# HELP "):
            name, labels, value = _SAMPLE.fullmatch(line).groups()
            assert name.removesuffix("_bucket").removesuffix("_sum").removesuffix("_count") == announced
            assert name + labels not in samples
            samples[name + labels] = float(value)
    return samples


async def test_dashboards_of_etcd_find_what_they_ask_for(address):
    assert [name for name in ASKED if name not in await scrape(address)] == []


async def test_the_size_that_etcds_alert_compares_with_the_quota_leaves_out_obsolete_data(address):
    async with running({"client": (engine := EtcdEngine([address]))}):
        await engine.put(PutRequest(b"a", bytes(100_000)))
        await engine.compact((await engine.put(PutRequest(b"a"))).revision, physical=True)
    samples = await scrape(address)
    assert samples["etcd_mvcc_db_total_size_in_bytes"] < 1000 < 100_000 < samples["sextant_store_log_size_bytes"]


async def test_calls_and_writes_are_counted(address):
    engine = EtcdEngine([address], EtcdOptions())
    async with running({"client": engine}):
        for _ in range(3):
            await engine.put(PutRequest(b"a", b"1"))
        watch = await engine.watch(WatchRequest(b"a", start_revision=4))
        assert (await watch.next()).revision == 4
        before = await scrape(address)
        watch.cancel()
    channel = GrpcChannel(address)
    with pytest.raises(GrpcError, match="key is not provided"):
        await channel.unary("/etcdserverpb.KV/Put", b"")
    await channel.close()
    after = await scrape(address)
    put = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}'
    watching = 'grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}'
    assert before[f"grpc_server_started_total{{{put}"] == 3
    assert before[f'grpc_server_handled_total{{grpc_code="OK",{put}'] == 3
    assert after[f'grpc_server_handled_total{{grpc_code="InvalidArgument",{put}'] == 1
    assert before[f"grpc_server_started_total{{{watching}"] == 1
    assert before[f'grpc_server_handled_total{{grpc_code="OK",{watching}'] == 0
    ended = [value for name, value in after.items() if name.startswith("grpc_server_handled") and watching in name]
    assert sum(ended) == 1
    assert before["etcd_mvcc_put_total"] == 3
    assert before["etcd_debugging_mvcc_keys_total"] == 1
    assert before["etcd_debugging_mvcc_watcher_total"] == 1
    assert after["etcd_debugging_mvcc_watcher_total"] == 0
    assert before["etcd_server_proposals_committed_total"] == 3
    assert before["etcd_disk_wal_fsync_duration_seconds_count"] == 3
    assert 0 < before["etcd_disk_wal_fsync_duration_seconds_sum"] < 10
    assert before["etcd_network_client_grpc_sent_bytes_total"] > 100


async def test_health_is_streamed(address):
    channel = GrpcChannel(address)
    async with aclosing(channel.server_stream("/grpc.health.v1.Health/Watch", b"")) as states:
        assert await anext(states) == b"\x08\x01"
    await channel.close()


async def test_a_watch_for_the_future_is_told_no_earlier_revision(address):
    """As etcd 3.6.17, asked by ``etcdctl watch -i``: ``watch --rev=99 a``, ``progress``."""
    create = SCHEMA["WatchRequest"].encode({"create_request": {"key": b"a", "start_revision": 99}})
    progress = SCHEMA["WatchRequest"].encode({"progress_request": {}})
    channel = GrpcChannel(address)
    async with channel.stream("/etcdserverpb.Watch/Watch") as call:
        await call.send(create)
        await call.send(progress)
        created = SCHEMA["WatchResponse"].decode(await call.receive())
        assert created["created"]
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.2):
                await call.receive()
    await channel.close()


@pytest.mark.parametrize("ending", ["cancel", "disconnect"])
async def test_a_half_closed_watch_goes_on_until_its_client_leaves(address, ending):
    async def watchers():
        return (await scrape(address))["etcd_debugging_mvcc_watcher_total"]

    channel = GrpcChannel(address)
    async with channel.stream("/etcdserverpb.Watch/Watch") as call:
        await call.send(SCHEMA["WatchRequest"].encode({"create_request": {"key": b"a"}}), end=True)
        assert SCHEMA["WatchResponse"].decode(await call.receive())["created"]
        assert await watchers() == 1
        await channel.unary("/etcdserverpb.KV/Put", SCHEMA["PutRequest"].encode({"key": b"a"}))
        assert SCHEMA["WatchResponse"].decode(await call.receive())["events"][0]["kv"]["key"] == b"a"
        if ending == "cancel":
            call.cancel()
        else:
            await channel.close()
        await becomes(watchers, 0)
    await channel.close()
