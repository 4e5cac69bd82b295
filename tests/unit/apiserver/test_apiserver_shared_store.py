"""Several API servers on one store: what is scarce is granted once, and they present themselves as one cluster."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from ipaddress import IPv4Network

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import client_for
from sextant._systems.etcd.engine import RangeRequest, prefix_end
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver import cluster_keys, endpoint_reconciler
from sextant._systems.kubernetes.apiserver.admission.chain import BasePlugin
from sextant._systems.kubernetes.apiserver.admission.plugins.quota_status import QuotaStatusWriter
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceRanges
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.controllers.factory import manager_on
from tests.support.stalls import ignoring_stalls
from tests.support.waits import becomes

CLOCK = SystemClock()
FOUR_PORTS = ServiceRanges(first_node_port=30000, last_node_port=30003)
POD = {"containers": [{"name": "app", "image": "app:1"}]}
pytestmark = [pytest.mark.ci, ignoring_stalls]


@pytest.fixture
async def engine(tmp_path):
    engine = local_engine(tmp_path / "store", CLOCK)
    async with running({"store": engine}):
        yield engine


def server_on(engine, keys, address=("192.0.2.1", 6443), *, shared=True):
    core = ApiServerConfig(service_ranges=FOUR_PORTS, shared_store=shared)
    return CompleteApiServer(ServerConfig(core, FeaturesConfig(ClusterPKI(keys, CLOCK), address)), engine)


@asynccontextmanager
async def started_together(*servers):
    """Start all at the same moment; stop them in order."""
    done = asyncio.Event()

    async def serve(server, ready):
        async with running({"apiserver": server}):
            ready.set()
            await done.wait()

    async with asyncio.TaskGroup() as group:
        events = [asyncio.Event() for _ in servers]
        for server, ready in zip(servers, events, strict=True):
            group.create_task(serve(server, ready))
        for ready in events:
            await ready.wait()
        try:
            yield servers
        finally:
            done.set()


@pytest.fixture
async def pair(engine, tmp_path):
    servers = [server_on(engine, tmp_path / "pki", (f"192.0.2.{number}", 6443)) for number in (1, 2)]
    async with started_together(*servers):
        yield servers


def admin(server):
    return client_for(server, "admin", ("system:masters",))


async def codes(*writes):
    async def code(write):
        try:
            await write
        except StatusError as error:
            return error.code
        return 200

    return sorted(await asyncio.gather(*map(code, writes)))


class Rendezvous(BasePlugin):
    """Holds writes after allocation until all have got there, so that none can see another in the store."""

    def __init__(self, servers, count):
        self.barrier = asyncio.Barrier(count)
        for server in servers:
            server.server.admission.add(self)

    async def validate(self, _request):
        await self.barrier.wait()


def service(name, port=None, **spec):
    return {"metadata": {"name": name}, "spec": {"ports": [{"port": 80, **(port or {})}], **spec}}


@pytest.mark.parametrize("wish", [{"clusterIP": "10.96.0.77"}, {"type": "NodePort", "port": {"nodePort": 30001}}])
async def test_a_requested_address_or_port_is_granted_once(pair, wish):
    Rendezvous(pair, 2)
    writes = [
        admin(server).create(resources.SERVICES, service(name, **wish), "default")
        for server, name in zip(pair, "ab", strict=True)
    ]
    assert await codes(*writes) == [200, 422]


async def test_an_update_cannot_take_a_port_that_another_server_grants(pair):
    for name in "ab":
        await admin(pair[0]).create(resources.SERVICES, service(name), "default")
    Rendezvous(pair, 2)
    patch = {"spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30002}]}}
    writes = [
        admin(server).patch(resources.SERVICES, name, patch, "default") for server, name in zip(pair, "ab", strict=True)
    ]
    assert await codes(*writes) == [200, 422]


async def test_servers_that_choose_the_same_port_choose_again(pair):
    for server in pair:
        server.server.rng.seed(1)
    Rendezvous(pair, 2)
    created = await asyncio.gather(
        *(
            admin(server).create(resources.SERVICES, service(name, type="NodePort"), "default")
            for server, name in zip(pair, "ab", strict=True)
        )
    )
    stored = [await admin(pair[0]).get(resources.SERVICES, name, "default") for name in "ab"]
    assert [item["spec"] for item in stored] == [item["spec"] for item in created]
    assert len({item["spec"]["ports"][0]["nodePort"] for item in stored}) == 2
    assert len({item["spec"]["clusterIP"] for item in stored}) == 2


async def test_a_port_that_one_server_frees_is_free_on_the_other(pair):
    wanted = service("a", {"nodePort": 30001}, type="NodePort")
    for creating, deleting in (pair, pair[::-1]):
        await admin(creating).create(resources.SERVICES, wanted, "default")
        with pytest.raises(StatusError, match="already allocated"):
            await admin(deleting).create(resources.SERVICES, {**wanted, "metadata": {"name": "b"}}, "default")
        await admin(deleting).delete(resources.SERVICES, "a", "default")


async def test_a_pod_range_is_granted_once(pair):
    for name in "ab":
        metadata = {"name": name, "annotations": {"sextant.dev/tunnel-address": "192.0.2.9"}}
        await admin(pair[0]).create(resources.NODES, {"metadata": metadata})
    Rendezvous(pair, 2)
    patch = {"spec": {"podCIDR": "10.89.1.0/24", "podCIDRs": ["10.89.1.0/24"]}}
    writes = [admin(server).patch(resources.NODES, name, patch) for server, name in zip(pair, "ab", strict=True)]
    assert await codes(*writes) == [200, 409]


async def limit(servers, **hard):
    await admin(servers[0]).create(
        resources.RESOURCEQUOTAS, {"metadata": {"name": "q"}, "spec": {"hard": hard}}, "default"
    )
    for server in servers:
        await admin(server).list(resources.RESOURCEQUOTAS, "default")


async def test_a_quota_is_not_exceeded(pair):
    await limit(pair, secrets="5", services="9")
    writes = [
        admin(pair[number % 2]).create(resources.SECRETS, {"metadata": {"name": f"s{number}"}}, "default")
        for number in range(20)
    ]
    assert await codes(*writes) == [200] * 5 + [403] * 15


@pytest.mark.parametrize("second", [0, 1], ids=["one server", "two servers"])
async def test_concurrent_updates_do_not_exceed_a_quota(pair, second):
    for name in "ab":
        await admin(pair[0]).create(resources.SERVICES, service(name), "default")
    await limit(pair, **{"services.nodeports": "1"})
    patch = {"spec": {"type": "NodePort"}}
    writes = [
        admin(pair[index]).patch(resources.SERVICES, name, patch, "default")
        for index, name in ((0, "a"), (second, "b"))
    ]
    assert await codes(*writes) == [200, 403]


async def test_a_single_server_writes_no_coordination_keys_and_batches_quota_statuses(engine, tmp_path, monkeypatch):
    write, update, all_arrived = QuotaStatusWriter.write, QuotaStatusWriter._update, asyncio.Event()

    async def note_arrival(writer, quota, used):
        if str(used["secrets"]) == "40":
            all_arrived.set()
        await write(writer, quota, used)

    async def update_after_all_arrived(writer, quota, used):
        await all_arrived.wait()  # otherwise the number of batches depends on the machine's speed
        await update(writer, quota, used)

    async with started_together(server_on(engine, tmp_path / "pki", shared=False)) as servers:
        client = admin(servers[0])
        await limit(servers, secrets="50")
        await client.create(resources.SERVICES, service("a"), "default")
        monkeypatch.setattr(QuotaStatusWriter, "write", note_arrival)
        monkeypatch.setattr(QuotaStatusWriter, "_update", update_after_all_arrived)
        await asyncio.gather(
            *(client.create(resources.SECRETS, {"metadata": {"name": f"s{number}"}}, "default") for number in range(40))
        )
        assert (await client.get(resources.RESOURCEQUOTAS, "q", "default"))["status"]["used"] == {"secrets": "40"}
    assert (await engine.range(RangeRequest(b"/registry/resourcequotas/default/q"))).kvs[0].version < 10
    own = await engine.range(RangeRequest(b"/sextant/", prefix_end(b"/sextant/")))
    assert [entry.key for entry in own.kvs] == [b"/sextant/migrations/v1/objects"]


async def listed_servers(server):
    """Return the servers in the Endpoints and those in the EndpointSlices."""
    subsets = (await admin(server).get(resources.ENDPOINTS, "kubernetes", "default"))["subsets"]
    slices = (await admin(server).list(resources.ENDPOINTSLICES, "default"))["items"]
    return (
        sorted((address["ip"], subset["ports"][0]["port"]) for subset in subsets for address in subset["addresses"]),
        sorted((one["addresses"][0], item["ports"][0]["port"]) for item in slices for one in item["endpoints"]),
    )


async def test_the_kubernetes_service_lists_the_live_servers(engine, tmp_path, monkeypatch):
    monkeypatch.setattr(endpoint_reconciler, "INTERVAL_SECONDS", 0.1)
    addresses = [("192.0.2.1", 6443), ("192.0.2.2", 6443), ("192.0.2.2", 7443)]
    first, *others = (server_on(engine, tmp_path / "pki", address) for address in addresses)
    async with started_together(first):
        async with started_together(*others):
            await becomes(lambda: listed_servers(first), (addresses, addresses))
        await becomes(lambda: listed_servers(first), (addresses[:1], addresses[:1]))
        (record,) = (await engine.range(RangeRequest(endpoint_reconciler.PREFIX + b"192.0.2.1:6443"))).kvs
        assert (await engine.lease_time_to_live(record.lease)).granted_ttl == 15, "a killed server's record expires"


@pytest.mark.parametrize("shared", [True, False], ids=["recorded", "migrated"])
async def test_a_server_with_other_keys_refuses_to_start(engine, tmp_path, shared):
    async with running({"apiserver": server_on(engine, tmp_path / "pki", shared=shared)}):
        pass
    revision = (await engine.status()).revision
    with pytest.raises(cluster_keys.ForeignKeysError, match=r"other \(ca.crt, .*replace that directory"):
        async with running({"apiserver": server_on(engine, tmp_path / "other")}):
            pass
    assert (await engine.status()).revision == revision
    async with running({"apiserver": server_on(engine, tmp_path / "pki")}):
        pass
    (tmp_path / "pki" / "sa.key").write_bytes((tmp_path / "other" / "sa.key").read_bytes())
    with pytest.raises(cluster_keys.ForeignKeysError, match=r"\(sa.key\)"):
        async with running({"apiserver": server_on(engine, tmp_path / "pki")}):
            pass


async def test_one_controller_manager_works_and_the_other_takes_over(pair):
    config = ControllersConfig(("serviceaccount-controller", "job-controller"), leader_elect=True)
    client = admin(pair[0])

    async def run_jobs(names):
        for name in names:
            job = {"metadata": {"name": name}, "spec": {"template": {"spec": {**POD, "restartPolicy": "Never"}}}}
            await client.create(resources.JOBS, job, "default")

    async def pods():
        return len((await client.list(resources.PODS, "default"))["items"])

    async def holder():
        return (await client.get(resources.LEASES, "kube-controller-manager", "kube-system"))["spec"]["holderIdentity"]

    async with AsyncExitStack() as stack:
        leading = await stack.enter_async_context(AsyncExitStack())
        await leading.enter_async_context(running({"controllers": manager_on(pair[0], config)}))
        await run_jobs("a")
        await becomes(pods, 1)
        first = await holder()
        standby = await stack.enter_async_context(running({"controllers": manager_on(pair[1], config)}))
        await run_jobs("bcde")
        await becomes(pods, 5)
        assert standby.statuses["controllers"][1] == "waiting to lead"
        await leading.aclose()
        await run_jobs("fg")
        await becomes(pods, 7)
        assert await holder() not in {"", first}


async def test_addresses_of_overlapping_further_ranges_are_granted_once(pair):
    for name, network in (("wide", "10.222.0.0/16"), ("narrow", "10.222.0.0/24")):
        await admin(pair[0]).create(resources.SERVICECIDRS, {"metadata": {"name": name}, "spec": {"cidrs": [network]}})
    Rendezvous(pair, 2)
    writes = [
        admin(server).create(resources.SERVICES, service(name, clusterIP="10.222.0.9"), "default")
        for server, name in zip(pair, "ab", strict=True)
    ]
    assert await codes(*writes) == [200, 422]


async def test_a_further_range_is_used_once_the_first_is_full(engine, tmp_path):
    core = ApiServerConfig(service_ranges=ServiceRanges(IPv4Network("10.96.0.0/28")), shared_store=True)
    features = FeaturesConfig(ClusterPKI(tmp_path / "pki", CLOCK))
    async with started_together(*(CompleteApiServer(ServerConfig(core, features), engine) for _ in "ab")) as servers:
        more = {"metadata": {"name": "more"}, "spec": {"cidrs": ["10.222.0.0/30"]}}
        await admin(servers[0]).create(resources.SERVICECIDRS, more)
        writes = [admin(servers[n % 2]).create(resources.SERVICES, service(f"s{n}"), "default") for n in range(16)]
        assert await codes(*writes) == [200] * 15 + [500]
        found = {item["spec"]["clusterIP"] for item in (await admin(servers[1]).list(resources.SERVICES))["items"]}
        assert len(found) == 16
        assert {"10.222.0.1", "10.222.0.2"} < found
