"""Controllers called by hand, one look at a time: that shows what they leave alone."""

import asyncio

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.lookup import find
from sextant._systems.kubernetes.controllers.context import ControllerContext, ControllersConfig
from sextant._systems.kubernetes.controllers.endpoints.slices import EndpointSliceController
from sextant._systems.kubernetes.controllers.garbage.controller import GarbageCollector, UnknownKindError
from sextant._systems.kubernetes.controllers.nodes.eviction import TaintEvictionController
from sextant._systems.kubernetes.controllers.nodes.ipam import RANGES, TUNNEL_ADDRESS, RangeAllocator
from sextant._systems.kubernetes.controllers.podcontrol import PodControl
from sextant._systems.kubernetes.controllers.podgc import OUT_OF_SERVICE, PodGarbageCollector
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

TAINT = {"key": "k", "effect": "NoExecute"}


@pytest.fixture
async def context():
    async with Cluster(ClusterOptions(controllers=())) as cluster:
        client = cluster.client()
        yield ControllerContext(client, InformerFactory(client), EventRecorder(client, "test"), ControllersConfig())


async def cached(context, resource, obj):
    made = await context.client.create(resource, obj)
    context.informers.informer(resource).store.put(made)
    return made


async def pod_on(context, taint):
    node = {"spec": {"taints": [taint]}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    await cached(context, r.NODES, {"metadata": {"name": "n"}, **node})
    await context.client.create(r.SERVICEACCOUNTS, {"metadata": {"name": "a", "namespace": "default"}})
    spec = {"nodeName": "n", "serviceAccountName": "a", "containers": [{"name": "c", "image": "i"}]}
    spec["tolerations"] = [{**TAINT, "tolerationSeconds": 3600}]
    await cached(context, r.PODS, {"metadata": {"name": "p", "namespace": "default"}, "spec": spec})


async def test_an_operators_endpoint_slice_stays(context):
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "u", "controller": True}
    metadata = {
        "name": "db",
        "namespace": "default",
        "labels": {"kubernetes.io/service-name": "db"},
        "ownerReferences": [owner],
    }
    made = await cached(context, r.ENDPOINTSLICES, {"metadata": metadata, "addressType": "IPv4"})
    await EndpointSliceController(context).sync("default/db")
    assert await context.client.get(r.ENDPOINTSLICES, "db", "default") == made


async def test_a_ready_node_ends_its_pods_itself_though_out_of_service(context):
    await pod_on(context, {**TAINT, "key": OUT_OF_SERVICE})
    ending = await context.client.delete(r.PODS, "p", "default")
    context.informers.informer(r.PODS).store.put(ending)
    await PodGarbageCollector(context).collect()
    assert await context.client.get(r.PODS, "p", "default") == ending


async def test_an_old_taint_counts_from_the_pods_arrival(context):
    await pod_on(context, {**TAINT, "timeAdded": "2001-01-01T00:00:00Z"})
    assert (await TaintEvictionController(context).sync("default/p")).after > 0


async def test_a_taint_that_comes_again_counts_anew(context):
    await pod_on(context, TAINT)
    controller = TaintEvictionController(context)
    changes = asyncio.Queue()
    controller.runner.watch(context.informers.informer(r.NODES), when=lambda _old, new: changes.put_nowait(new))
    async with StandaloneHost("informers") as host, asyncio.timeout(60):
        host.spawn(context.informers.run(), name="informers")
        await context.informers.wait_synced()
        await controller.sync("default/p")
        for taints in (None, [TAINT]):
            node = await context.client.patch(r.NODES, "n", {"spec": {"taints": taints}})
            while (await changes.get())["spec"] != node["spec"]:
                pass
        assert (await controller.sync("default/p")).after == pytest.approx(3600, abs=1e-5)


async def test_a_cache_that_lags_gives_no_range_twice(context):
    allocator, tunnel = RangeAllocator(context), {"annotations": {TUNNEL_ADDRESS: "192.0.2.9"}}
    await cached(context, r.NODES, {"metadata": {"name": "a", **tunnel}})
    await allocator.sync("")
    await cached(context, r.NODES, {"metadata": {"name": "b", **tunnel}})
    with pytest.raises(StatusError, match="has been modified"):
        await allocator.sync("")
    context.informers.informer(r.NODES).store.put(await context.client.get(r.NODES, "a"))
    await allocator.sync("")
    assert tuple(node["spec"]["podCIDR"] for node in (await context.client.list(r.NODES))["items"]) == RANGES[:2]


async def test_an_owner_hears_of_the_end_of_a_pod_that_it_lost_meanwhile(context):
    await pod_on(context, TAINT)
    runner = Runner("owners", None, context.clock)
    control = PodControl(context, r.REPLICASETS, runner)
    owner = {"kind": "ReplicaSet", "metadata": {"namespace": "default", "name": "o", "uid": "u"}, "spec": {}}
    async with StandaloneHost("informers") as host, asyncio.timeout(60):
        host.spawn(context.informers.run(), name="informers")
        await context.informers.wait_synced()
        await control.delete(owner, [await context.client.get(r.PODS, "p", "default")])
        assert await runner.queue.get() == "default/o"
        assert (await control.claim(owner)).is_current


async def dependent_of(context, collector, owner):
    """Create a ConfigMap that ``owner`` owns, show it to the garbage collector, and return its UID."""
    metadata = {"name": owner["uid"], "namespace": "default", "ownerReferences": [owner]}
    dependent = await context.client.create(r.CONFIGMAPS, {"metadata": metadata})
    collector._observe(dependent)
    return dependent["metadata"]["uid"]


async def test_an_owner_whose_version_is_no_longer_served_is_not_absent(context):
    async def define(*served):
        schema = {"openAPIV3Schema": {"type": "object"}}
        versions = [{"name": v, "served": v in served, "storage": v == "v2", "schema": schema} for v in ("v1", "v2")]
        names = {"plural": "widgets", "kind": "Widget"}
        spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions}
        await install_definitions(context.client, [{"metadata": {"name": "widgets.example.com"}, "spec": spec}], "test")

    await define("v1", "v2")
    widgets, collector = r.ResourceType("example.com", "v1", "widgets", "Widget"), GarbageCollector(context)
    uid = (await context.client.create(widgets, {"metadata": {"name": "w"}}, "default"))["metadata"]["uid"]
    owner = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "w", "uid": uid}
    dependent = await dependent_of(context, collector, owner)
    await collector._discovery.mapper()
    await define("v2")
    await becomes(lambda: find(context.client, widgets, "w", "default"), None)
    for node in (uid, dependent):
        with pytest.raises(UnknownKindError):
            await collector.attempt_to_delete(node)
    assert await find(context.client, r.CONFIGMAPS, uid, "default")


@pytest.mark.parametrize(("name", "stays"), [("leases.coordination.k8s.io", True), ("gone.example.com", False)])
async def test_a_crd_that_is_not_stored_owns_its_dependents_while_its_kind_is_served(context, name, stays):
    collector = GarbageCollector(context)
    owner = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "name": name, "uid": "crd"}
    for node in ("crd", await dependent_of(context, collector, owner)):
        await collector.attempt_to_delete(node)
    assert bool(await find(context.client, r.CONFIGMAPS, "crd", "default")) == stays
