"""What projects share: a volume lasts while one uses it, and a network admits only those that are still on it."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.resources import NAMESPACES, PERSISTENTVOLUMECLAIMS, PODS, SERVICES
from sextant._shared.kube.kinds.docker_annotations import TWIN_OF
from sextant._systems.kubernetes.controllers.volumes.protection import FINALIZER, PVCProtectionController
from sextant._tools.project.deploying.networks import join_networks, leave_other_networks
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("volume", "phase", "is_kept"), [("pv.blog", "Bound", True), ("pv.blog", "Pending", False), ("own", "Bound", False)]
)
async def test_a_deleted_claim_stays_while_a_pod_mounts_its_twin(volume, phase, is_kept):
    stores = {PERSISTENTVOLUMECLAIMS: Indexer(), PODS: Indexer()}
    spec = {"nodeName": "n", "volumes": [{"persistentVolumeClaim": {"claimName": "db"}}]}
    pods = {"shop": [], "blog": [{"metadata": {"name": "web", "namespace": "blog"}, "spec": spec}]}
    client = AsyncMock(list=AsyncMock(side_effect=lambda _, namespace: {"items": pods[namespace]}))
    informers = SimpleNamespace(informer=lambda resource: Mock(store=stores[resource]))
    protection = PVCProtectionController(SimpleNamespace(client=client, informers=informers, clock=SystemClock()))
    held = {"name": "db", "namespace": "shop", "uid": "1", "deletionTimestamp": "now", "finalizers": [FINALIZER]}
    twin = {"name": "db", "namespace": "blog", "labels": {TWIN_OF: "1"}}
    stores[PERSISTENTVOLUMECLAIMS].put({"metadata": held, "spec": {"volumeName": "pv"}})
    stores[PERSISTENTVOLUMECLAIMS].put({"metadata": twin, "spec": {"volumeName": volume}, "status": {"phase": phase}})
    assert bool(await protection.sync("shop/db")) == is_kept
    assert client.update.called != is_kept
    pods["blog"].clear()
    await protection.sync("shop/db")
    assert client.update.called


async def test_a_namespace_leaves_the_networks_that_nothing_in_it_is_on():
    left, private, used = (f"networks.sextant.dev/{name}" for name in ("left", "private", "used"))
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        await join_networks(client, Owner("shop", "shop"), dict.fromkeys((left, private, used), "shared"))
        metadata = {"name": "db", "namespace": "shop", "labels": {used: "shared"}}
        await client.create(SERVICES, {"metadata": metadata, "spec": {"clusterIP": "None"}})
        await leave_other_networks(client, "shop", "shop", {private: "own"})
        labels = meta.labels(await client.get(NAMESPACES, "shop"))
    assert list(map(labels.get, (left, private, used))) == [None, "own", "shared"]
