"""Two API servers on one real three-member etcd: each sees the other's writes, and both outlive a member."""

import asyncio
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.etcd_client import EtcdClient, EtcdEngine, EtcdOptions
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from tests.support.etcd_servers import etcd_cluster, needs_etcd
from tests.support.stalls import ignoring_stalls, with_long_turns
from tests.support.waits import becomes

pytestmark = [needs_etcd, pytest.mark.slow, pytest.mark.timeout(400)]
CLOCK = SystemClock()
PATH = "/api/v1/namespaces/default/configmaps"
OPTIONS = EtcdOptions(dial_seconds=0.5, attempt_seconds=2.0, total_seconds=20.0)
WRITES_A_SECOND = 200


@asynccontextmanager
async def api_server(directory, servers):
    engine = EtcdEngine([server.address for server in servers], OPTIONS)
    config = ServerConfig(ApiServerConfig([]), FeaturesConfig(ClusterPKI(directory / "pki", CLOCK)))
    api = CompleteApiServer(config, engine)
    async with running({"store": engine, "apiserver": api}, {"apiserver": ("store",)}):
        transport = api.transport("admin", ("system:masters",))
        yield transport
        await transport.close()


def config_map(name):
    return orjson.dumps({"metadata": {"name": name}, "data": {"a": name}})


class Writer:
    """Creates objects at a steady rate and remembers which were acknowledged."""

    def __init__(self, transport):
        self.transport = transport
        self.acknowledged, self.unknown = {}, set()
        self.last_answer, self.longest_gap = 0.0, 0.0

    async def run(self, seconds):
        start = self.last_answer = CLOCK.monotonic()
        async with asyncio.TaskGroup() as group:
            for number in range(int(seconds * WRITES_A_SECOND)):
                await CLOCK.sleep(max(start + number / WRITES_A_SECOND - CLOCK.monotonic(), 0))
                group.create_task(self.create(f"load-{number:06}"))

    async def create(self, name):
        reply = await self.transport.request("POST", PATH, body=config_map(name), timeout_seconds=30)
        now = CLOCK.monotonic()
        if reply.status == 201:
            self.acknowledged[name] = int(orjson.loads(reply.body)["metadata"]["resourceVersion"])
            self.longest_gap = max(self.longest_gap, now - self.last_answer)
            self.last_answer = now
        else:
            self.unknown.add(name)


async def listen(transport, version, events):
    stream = await transport.stream("GET", f"{PATH}?watch=true&resourceVersion={version}")
    rest = b""
    while piece := await stream.read():
        *lines, rest = (rest + piece).split(b"\n")
        for line in lines:
            event = orjson.loads(line)
            metadata = event["object"].get("metadata", {})
            events.append((event["type"], metadata.get("name"), metadata.get("resourceVersion")))


async def listed(transport):
    reply = await transport.request("GET", PATH, timeout_seconds=30)
    assert reply.status == 200, reply.body
    return orjson.loads(reply.body)


async def leader_of(servers):
    for server in servers:
        try:
            async with EtcdClient([server.address], EtcdOptions(total_seconds=5.0)) as client:
                status = await client.call("etcdserverpb.Maintenance/Status", {})
        except StoreError:
            continue
        if status["leader"] == status["header"]["member_id"]:
            return server
    raise AssertionError("no leader")


@ignoring_stalls
@with_long_turns
@pytest.mark.long
async def test_two_api_servers_on_three_members(tmp_path):
    async with AsyncExitStack() as stack:
        servers = stack.enter_context(etcd_cluster(tmp_path, 3))
        one = await stack.enter_async_context(api_server(tmp_path / "one", servers))
        two = await stack.enter_async_context(api_server(tmp_path / "two", servers[::-1]))
        created = await one.request("POST", PATH, body=config_map("first"))
        assert created.status == 201, created.body
        assert (await two.request("GET", f"{PATH}/first")).status == 200
        version = (await listed(two))["metadata"]["resourceVersion"]
        events = []
        listening = asyncio.ensure_future(listen(two, version, events))
        writer = Writer(one)
        writing = asyncio.ensure_future(writer.run(14))
        await CLOCK.sleep(1)
        leader = await leader_of(servers)
        await restarted(leader, one)
        successor = await leader_of(servers)
        await restarted(next(server for server in servers if server not in (leader, successor)), one)
        await writing
        await verify(two, writer, events)
        listening.cancel()
        await asyncio.wait([listening])


async def restarted(server, transport):
    """Kill a member, and bring it back once a write has succeeded without it."""

    async def write():
        probe = orjson.dumps({"metadata": {"generateName": "probe-"}})
        return (await transport.request("POST", "/api/v1/namespaces/default/secrets", body=probe)).status

    await asyncio.to_thread(server.kill)
    await CLOCK.sleep(4)
    await becomes(write, 201)
    server.start()
    await asyncio.to_thread(server.wait_until_healthy)


async def verify(transport, writer, events):
    found = {
        item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in (await listed(transport))["items"]
    }
    found = {name: version for name, version in found.items() if name.startswith("load-")}
    lost = {name for name, version in writer.acknowledged.items() if found.get(name) != str(version)}
    assert not lost
    assert set(found) <= set(writer.acknowledged) | writer.unknown
    expected = sorted((("ADDED", name, version) for name, version in found.items()), key=lambda event: int(event[2]))
    async with asyncio.timeout(20):
        while len(events) < len(expected):
            await CLOCK.sleep(0.05)
    assert events == expected
    sys.stdout.write(
        f"{len(writer.acknowledged)} objects acknowledged, {len(writer.unknown)} unknown, {len(events)} events, "
        f"longest time without an answer {writer.longest_gap:.2f} s\n"
    )
    assert len(writer.acknowledged) > 200


@pytest.mark.ci
async def test_a_list_has_what_another_server_has_acknowledged(tmp_path):
    """Each server asks a member of its own, which may be behind the others."""
    async with AsyncExitStack() as stack:
        servers = stack.enter_context(etcd_cluster(tmp_path, 3))
        apis = [
            await stack.enter_async_context(api_server(tmp_path / server.address, servers[number:] + servers[:number]))
            for number, server in enumerate(servers)
        ]
        for number in range(60):
            written = await apis[number % 3].request("POST", PATH, body=config_map(f"n-{number}"))
            assert written.status == 201
            names = {item["metadata"]["name"] for item in (await listed(apis[(number + 1) % 3]))["items"]}
            assert f"n-{number}" in names


async def test_a_server_starts_on_a_compacted_store(tmp_path):
    with etcd_cluster(tmp_path) as servers:
        async with api_server(tmp_path / "one", servers) as api:
            assert (await api.request("POST", PATH, body=config_map("old"))).status == 201
        async with EtcdClient([servers[0].address]) as client:
            await client.compact((await client.status()).revision)
        async with api_server(tmp_path / "two", servers) as api, asyncio.timeout(20):
            assert "old" in {item["metadata"]["name"] for item in (await listed(api))["items"]}
