"""Quotas on the number of custom resources."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, RESOURCEQUOTAS, ResourceType
from tests.support.apiservers import bare_cluster, eventually

THINGS = ResourceType("example.com", "v1", "things", "Thing", namespaced=True)
VERSION = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
NAMES = {"plural": "things", "kind": "Thing"}
DEFINITION = {
    "metadata": {"name": "things.example.com"},
    "spec": {"group": "example.com", "scope": "Namespaced", "names": NAMES, "versions": [VERSION]},
}


async def test_a_kind_that_is_defined_anew_is_counted_anew():
    def create(name):
        thing = {"apiVersion": THINGS.api_version, "kind": "Thing", "metadata": {"name": name}}
        return client.create(THINGS, thing, "default")

    async def is_undefined():
        assert "example.com" not in str(await client.call("GET", "/apis"))

    async with bare_cluster() as cluster:
        client = cluster.client()
        quota = {"metadata": {"name": "q"}, "spec": {"hard": {"count/things.example.com": "1"}}}
        await client.create(RESOURCEQUOTAS, quota, "default")
        await client.list(RESOURCEQUOTAS)
        for _ in range(2):
            await eventually(client.create, CUSTOMRESOURCEDEFINITIONS, DEFINITION)
            await eventually(create, "a")
            with pytest.raises(StatusError, match="exceeded quota"):
                await create("b")
            await client.delete(THINGS, "a", "default")
            await create("b")
            await client.delete(CUSTOMRESOURCEDEFINITIONS, "things.example.com")
            await eventually(is_undefined)
