"""Server-side applies that race to create one object."""

import asyncio

import pytest

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._tools.simulation.cluster import Cluster

pytestmark = pytest.mark.slow


async def test_concurrent_applies_create_the_object_once_and_all_succeed():
    wanted = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one", "namespace": "default"}}
    async with Cluster() as cluster:
        client = cluster.client()
        applied = await asyncio.gather(*(client.apply(CONFIGMAPS, wanted, field_manager="script") for _ in range(8)))
    assert len({meta.uid(obj) for obj in applied}) == 1
