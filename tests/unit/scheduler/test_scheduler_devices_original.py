"""Seeded sets of devices and claims go to the real kube-scheduler and to ours. ``SEXTANT_EFFORT=50`` makes it 1,000.

Two schedulers may choose different devices, and then differ in what is left. So each is judged on the other's state.
"""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.resources import DEVICECLASSES, NAMESPACES, PODS, RESOURCECLAIMS, RESOURCESLICES
from sextant._systems.kubernetes.scheduler.explain.cluster_snapshot import take_snapshot
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.server import Scheduler, SchedulerConfig
from sextant._tools.simulation.cluster import Cluster
from sextant._tools.testkit.scheduling.documents import register_node
from tests.support.effort import scaled
from tests.support.peers import find_peer, needs_peer
from tests.unit.scheduler.clusters import OPTIONS, told
from tests.unit.scheduler.devices import SetMaker, given_devices

SETS = scaled(20)
OURS = SchedulerConfig(name="ours")

pytestmark = [pytest.mark.long, needs_peer("kube-scheduler"), pytest.mark.timeout(scaled(300))]


@asynccontextmanager
async def beside_the_original(sets):
    controllers = (*OPTIONS.controllers, "resourceclaim-controller")
    async with Cluster(replace(OPTIONS, controllers=controllers, scheduler=False, listen=True)) as cluster:
        client = cluster.client()
        admin_access = {"metadata": {"labels": {"resource.kubernetes.io/admin-access": "true"}}}
        await client.patch(NAMESPACES, "default", admin_access)
        await each(lambda node: register_node(client, node), [node for one in sets for node in one.nodes])
        for resource, part in ((DEVICECLASSES, "classes"), (RESOURCESLICES, "slices"), (RESOURCECLAIMS, "claims")):
            await create(client, resource, [document for one in sets for document in getattr(one, part)])
        flags = ["--leader-elect=false", "--secure-port=0", "--kube-api-qps=5000", "--kube-api-burst=5000"]
        process = await asyncio.create_subprocess_exec(
            find_peer("kube-scheduler"), f"--kubeconfig={cluster.kubeconfig}", *flags, stderr=asyncio.subprocess.DEVNULL
        )
        pods, claims = SharedInformer(client, PODS), SharedInformer(client, RESOURCECLAIMS)
        following = [asyncio.create_task(informer.run()) for informer in (pods, claims)]
        try:
            yield client, pods.store, claims.store
        finally:
            process.kill()
            await process.wait()
            for task in following:
                task.cancel()
            await asyncio.wait(following)


async def each(write, documents):
    for start in range(0, len(documents), 32):
        await asyncio.gather(*map(write, documents[start : start + 32]))


async def create(client, resource, documents):
    await each(lambda document: client.create(resource, document), documents)


async def delete(client, pods):
    await each(lambda pod: client.delete(PODS, meta.name(pod), "default"), pods)


async def eventually(holds):
    while not holds():
        await SystemClock().sleep(0.02)


async def decided(store, pods):
    """Wait until a scheduler has bound or refused each pod; return the bound ones and the refused ones."""
    found = []
    for key in map(meta.key_of, pods):
        await eventually(lambda key=key: (pod := store.get(key)) and (told(pod) or "nodeName" in pod["spec"]))
        found.append(store.get(key))
    return [pod for pod in found if "nodeName" in pod["spec"]], [pod for pod in found if "nodeName" not in pod["spec"]]


def essence(allocation):
    """Return an allocation without what differs between releases: how class configuration names its requests."""
    config = {(one["source"], str(one["opaque"])) for one in allocation["devices"].get("config", ())}
    return allocation["devices"]["results"], allocation.get("nodeSelector"), config


async def judge_the_original(client, store, sets, pods, counts):
    """Have the original place one pod of each set. Ours must agree whether it fits, there, and with which devices."""
    async with take_snapshot(client) as before:
        await create(client, PODS, pods)
        placed, refused = await decided(store, pods)
        await delete(client, refused)
        for pod in refused:
            assert not (await before.placer.place(PodInfo.of(pod))).decision.node, (meta.name(pod), told(pod))
        claims = {meta.key_of(one): one for one in (await client.list(RESOURCECLAIMS))["items"]}
        for pod in placed:
            node = pod["spec"]["nodeName"]
            pinned = replace(PodInfo.of(pod), node_name="", node_selector={"kubernetes.io/hostname": node})
            decision = (await before.placer.place(replace(pinned, node_selector=pod["spec"]["nodeSelector"]))).decision
            assert decision.node, (meta.name(pod), decision.message)
            before.placer.unreserve(pinned, decision.node)
            assert (await before.placer.place(pinned)).decision.node == node, meta.name(pod)
            if sets[pod["spec"]["nodeSelector"]["set"]].has_one_slice_per_node:  # the original's order is random
                for hold in before.snapshot.devices.holds_of_pod[pinned.uid]:
                    assert essence(hold.allocation) == essence(claims[hold.key]["status"]["allocation"]), hold.key
                    counts["equal allocations"] += 1
    counts.update({"placed by both": len(placed), "refused by both": len(refused)})


async def place_with_a_restart(client, store, pods):
    """Have ours place all pods at once, and stop it while its writes are in flight."""
    await create(client, PODS, [{**pod, "spec": {**pod["spec"], "schedulerName": OURS.name}} for pod in pods])
    async with running({"scheduler": Scheduler(client, OURS)}):
        await eventually(lambda: any("nodeName" in pod["spec"] for pod in store.list()))
    placed_before = sum("nodeName" in pod["spec"] for pod in (await client.list(PODS))["items"])
    scheduler = Scheduler(client, OURS)
    async with running({"scheduler": scheduler}):
        await decided(store, pods)
        await eventually(lambda: has_nothing_to_try(scheduler))
    return placed_before


def has_nothing_to_try(scheduler):
    sizes, devices = scheduler._dispatcher._queue.sizes(), scheduler.placer.snapshot.devices
    return not (sizes["active"] or sizes["backoff"] or devices._holds)


async def test_both_schedulers_satisfy_the_same_claims():
    sets, counts = {f"s{seed}": SetMaker(seed).make() for seed in range(SETS)}, Counter()
    all_pods = [pod for one in sets.values() for pod in one.pods]
    async with beside_the_original(sets.values()) as (client, pods, claims):
        for turn in range(max(len(one.pods) for one in sets.values())):
            next_pods = [one.pods[turn] for one in sets.values() if turn < len(one.pods)]
            await judge_the_original(client, pods, sets, next_pods, counts)
        await delete(client, (await client.list(PODS))["items"])
        await eventually(lambda: not pods.list() and not any(meta.finalizers(one) for one in claims.list()))

        counts["placed by ours before its restart"] = await place_with_a_restart(client, pods, all_pods)
        found = {meta.name(pod): pod["spec"].get("nodeName") for pod in (await client.list(PODS))["items"]}
        given = [name for one in (await client.list(RESOURCECLAIMS))["items"] for name in given_devices(one)]
        assert len(given) == len(set(given))
        left = [pod for pod in all_pods if not found[meta.name(pod)]]
        counts.update({"placed by ours": len(found) - len(left), "left by ours": len(left), "devices": len(given)})
        await delete(client, left)
        await eventually(lambda: len(pods) == len(found) - len(left))
        await create(client, PODS, left)
        placed_by_the_original, _ = await decided(pods, left)
        assert not placed_by_the_original, list(map(meta.name, placed_by_the_original))
    print(dict(counts))  # noqa: T201 - shown with -s
    assert min(counts["placed by both"], counts["refused by both"], counts["equal allocations"]) > SETS / 4
