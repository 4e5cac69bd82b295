"""IPv6 and dual-stack Services: their families, their addresses, and the objects that describe these."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import ENDPOINTSLICES, NODES, PODS, SERVICECIDRS, SERVICES, ResourceType
from sextant._shared.kube.kinds.ip_families import parse_ranges
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceRanges
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.simulation.ip_families import parse_families
from sextant._tools.simulation.nodes import default_nodes
from tests.support.apiservers import bare_cluster
from tests.support.stalls import ignoring_stalls
from tests.support.waits import becomes

IPADDRESSES = ResourceType("networking.k8s.io", "v1", "ipaddresses", "IPAddress", namespaced=False)
DUAL = "10.0.0.0/24,fd00::/126"
pytestmark = [pytest.mark.slow, ignoring_stalls]


@pytest.fixture
async def engine(tmp_path):
    engine = local_engine(tmp_path, SystemClock())
    async with running({"store": engine}):
        yield engine


@asynccontextmanager
async def server(engine, cidrs, **options):
    primary, secondary, *_ = *parse_ranges(cidrs), None
    core = ApiServerConfig(service_ranges=ServiceRanges(primary, secondary_cluster_ips=secondary), **options)
    api = CompleteApiServer(ServerConfig(core, FeaturesConfig()), engine)
    async with running({"apiserver": api}):
        yield client_for(api, "admin", ("system:masters",))


async def create(client, name, **spec):
    body = {"metadata": {"name": name}, "spec": {"ports": [{"port": 80}], **spec}}
    return (await client.create(SERVICES, body, "default"))["spec"]["clusterIPs"]


async def patch(client, name, **spec):
    return (await client.patch(SERVICES, name, {"spec": spec}, "default"))["spec"]["clusterIPs"]


async def holders(client):
    items = (await client.list(IPADDRESSES))["items"]
    return {item["metadata"]["name"]: item["spec"]["parentRef"]["name"] for item in items}


async def test_the_policy_adds_and_releases_the_secondary_address(engine):
    async with server(engine, DUAL) as client:
        await create(client, "a", clusterIP="FD00:0::3")
        with pytest.raises(StatusError, match="already allocated"):
            await create(client, "b", clusterIP="fd00::3")
        first, second = await patch(client, "a", ipFamilyPolicy="PreferDualStack")
        await becomes(lambda: holders(client), {"10.0.0.1": "kubernetes", "fd00::3": "a", second: "a"})
        with pytest.raises(StatusError, match="must be 'SingleStack' to release"):
            await patch(client, "a", clusterIPs=[first])
        assert await patch(client, "a", ipFamilyPolicy="SingleStack") == [first]
        await create(client, "b", clusterIP=second)
        await client.delete(SERVICES, "a", "default")
        await becomes(lambda: holders(client), {"10.0.0.1": "kubernetes", second: "b"})


async def test_servers_of_one_store_grant_each_address_once(engine):
    async with server(engine, DUAL, shared_store=True) as one, server(engine, DUAL, shared_store=True) as other:
        parent = {"group": "example.com", "resource": "gateways", "name": "mine"}
        await one.create(IPADDRESSES, {"metadata": {"name": "fd00::2"}, "spec": {"parentRef": parent}})
        await one.create(SERVICECIDRS, {"metadata": {"name": "more"}, "spec": {"cidrs": ["fd01::/127"]}})
        with pytest.raises(StatusError, match="already allocated"):
            await create(other, "reserved", clusterIP="fd00::2")
        writes = [
            create(client, f"s{n}", ipFamilyPolicy="RequireDualStack") for n, client in enumerate([one, other, one])
        ]
        assert sorted(second for _, second in await asyncio.gather(*writes)) == ["fd00::1", "fd00::3", "fd01::1"]
        with pytest.raises(StatusError, match="range is full"):
            await create(other, "late", clusterIP="10.0.0.2", ipFamilyPolicy="RequireDualStack")
        assert await create(other, "late", clusterIP="10.0.0.2") == ["10.0.0.2"]


async def test_a_cluster_gains_a_family_and_its_services_stay_as_they_are(engine):
    async with server(engine, "fd00::/64") as client:
        addresses = await create(client, "a", ipFamilyPolicy="PreferDualStack")
        with pytest.raises(StatusError, match="not configured on this cluster"):
            await create(client, "b", ipFamilies=["IPv4"])
    async with server(engine, "fd00::/64,10.0.0.0/24") as client:
        assert (await client.get(SERVICECIDRS, "kubernetes"))["spec"]["cidrs"] == ["fd00::/64", "10.0.0.0/24"]
        assert await patch(client, "a", selector={"app": "a"}) == addresses
        assert len(await patch(client, "a", ipFamilyPolicy="RequireDualStack")) == 2


@pytest.mark.long(but_every=3)
@pytest.mark.parametrize("families", [["IPv6", "IPv4"], ["IPv4", "IPv6"], ["IPv6"]], ids=",".join)
async def test_simulated_nodes_and_pods_have_the_clusters_families(families):
    def chosen(ipv4, ipv6):
        return [ipv4 if family == "IPv4" else ipv6 for family in families]

    controllers = "serviceaccount-controller", "endpointslice-controller"
    spec = {"nodeName": "node-1", "automountServiceAccountToken": False, "containers": [{"name": "a", "image": "a"}]}
    host_ips, pod_ips = chosen("10.127.0.1", "fd00:10:244::a7f:1"), chosen("10.128.0.2", "fd00:10:244::a80:2")
    async with bare_cluster(controllers, nodes=default_nodes(1), ip_families=families) as cluster:
        client = cluster.client()
        await client.create(PODS, {"metadata": {"name": "a", "labels": {"app": "a"}}, "spec": spec}, "default")
        await create(client, "a", selector={"app": "a"}, ipFamilyPolicy="PreferDualStack")
        await cluster.settle()
        node, status = await client.get(NODES, "node-1"), (await client.get(PODS, "a", "default"))["status"]
        assert node["spec"]["podCIDRs"] == chosen("10.128.0.0/22", "fd00:10:244::a80:0/118")
        assert [entry["address"] for entry in node["status"]["addresses"]] == [*host_ips, "node-1"]
        assert [entry["ip"] for entry in status["hostIPs"] + status["podIPs"]] == host_ips + pod_ips
        slices = (await client.list(ENDPOINTSLICES, "default"))["items"]
        found = {
            one["addressType"]: one["endpoints"][0]["addresses"][0]
            for one in slices
            if one["metadata"]["name"] != "kubernetes"
        }
        assert found == dict(zip(families, pod_ips, strict=True))
        assert all(map(cluster.api.server.dialer.refusal, pod_ips))


def test_families_are_named_in_any_case_and_once():
    assert parse_families("ipv6, IPV4") == ("IPv6", "IPv4")
    for wrong in ("dual", "", ["IPv4", "ipv4"]):
        with pytest.raises(ConfigError, match="must be 'IPv4', 'IPv6'"):
            parse_families(wrong)
