"""The admission plug-in NamespaceAutoProvision."""

import asyncio

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES
from sextant._shared.kube.client.rest import WriteOptions
from tests.support.apiservers import bare_cluster

pytestmark = pytest.mark.slow


async def test_a_missing_namespace_is_created_but_not_by_a_dry_run():
    async with bare_cluster(admission_settings={"NamespaceAutoProvision": {}}) as cluster:
        client = cluster.client()
        with pytest.raises(StatusError, match='namespaces "new" not found'):
            await client.create(CONFIGMAPS, {"metadata": {"name": "a"}}, "new", options=WriteOptions(dry_run=True))
        await asyncio.gather(*(client.create(CONFIGMAPS, {"metadata": {"name": name}}, "new") for name in "ab"))
        assert (await client.get(NAMESPACES, "new"))["status"]["phase"] == "Active"
        with pytest.raises(StatusError, match='is forbidden: Namespace "Not_valid" is invalid'):
            await client.create(CONFIGMAPS, {"metadata": {"name": "a"}}, "Not_valid")
