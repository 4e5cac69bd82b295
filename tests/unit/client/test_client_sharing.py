"""Cached objects share their equal parts, and stay what the server sent."""

import asyncio
import copy
import random

import pytest

from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.cache.sharing import share_equal_values
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

pytestmark = pytest.mark.slow


def document(rng, depth=3):
    kind = rng.randrange(4 if depth else 2)
    if kind < 2:
        return rng.choice(["a", "b", 2, None])
    if kind == 2:
        return [document(rng, depth - 1) for _ in range(rng.randrange(3))]
    return {key: document(rng, depth - 1) for key in rng.sample("xyz", rng.randrange(4))}


def test_sharing_changes_neither_value():
    rng = random.Random(1)
    for _ in range(3000):
        new, like = document(rng), document(rng)
        before = copy.deepcopy((new, like))
        assert (share_equal_values(new, like), like) == before


async def test_an_informer_shares_between_objects_and_between_versions():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()
        informer = SharedInformer(client, r.NODES, shares_values=True)
        following = asyncio.ensure_future(informer.run())
        for name in "ab":
            await client.create(r.NODES, {"metadata": {"name": name, "labels": {"disk": "ssd"}}})
        await becomes(lambda: len(informer.store), 2)
        patched = await client.patch(r.NODES, "b", {"spec": {"unschedulable": True}})
        await informer.wait_for(patched["metadata"]["resourceVersion"])
        following.cancel()
        await asyncio.wait([following])
    first, second = (informer.store.get(name) for name in "ab")
    assert first["metadata"]["labels"] is second["metadata"]["labels"]
    assert (first["spec"].get("unschedulable"), second["spec"]["unschedulable"]) == (None, True)
