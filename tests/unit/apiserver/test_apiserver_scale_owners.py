"""Who owns the replica count after writes to an object and to its scale subresource."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.rest import WriteOptions
from tests.support.apiservers import bare_cluster

pytestmark = pytest.mark.slow

METADATA = {"name": "web", "namespace": "default"}
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
SPEC = {"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}
DEPLOYMENT = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": METADATA, "spec": SPEC}


@pytest.fixture
async def client():
    async with bare_cluster() as cluster:
        await cluster.client().apply(r.DEPLOYMENTS, DEPLOYMENT, field_manager="author")
        yield cluster.client()


async def owners(client):
    entries = (await client.get(r.DEPLOYMENTS, "web", "default"))["metadata"]["managedFields"]
    return {
        (entry["manager"], entry["operation"], entry.get("subresource"))
        for entry in entries
        if "f:replicas" in entry["fieldsV1"]["f:spec"]
    }


async def test_an_apply_of_the_scale_shares_conflicts_and_takes_over(client):
    async def apply(replicas, *, force=False):
        scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": METADATA, "spec": {"replicas": replicas}}
        await client.apply(r.DEPLOYMENTS, scale, field_manager="scaler", subresource="scale", force=force)

    await apply(2)
    assert await owners(client) == {("author", "Apply", None), ("scaler", "Apply", "scale")}
    with pytest.raises(StatusError, match='conflict with "author"'):
        await apply(3)
    await apply(3, force=True)
    assert await owners(client) == {("scaler", "Apply", "scale")}


async def test_scaling_takes_the_count_and_scaling_to_zero_frees_it(client):
    options = WriteOptions(field_manager="scaler")
    for replicas, expected in ((5, {("scaler", "Update", "scale")}), (0, set())):
        patch = {"spec": {"replicas": replicas}}
        await client.patch(r.DEPLOYMENTS, "web", patch, "default", subresource="scale", options=options)
        assert await owners(client) == expected


async def test_an_apply_that_changes_no_value_records_no_time(client):
    applied = await client.apply(r.DEPLOYMENTS, DEPLOYMENT, field_manager="second")
    has_time = {entry["manager"]: "time" in entry for entry in applied["metadata"]["managedFields"]}
    assert has_time == {"author": True, "second": False}


async def test_applied_null_annotations_are_owned_and_not_stored(client):
    document = {**DEPLOYMENT, "metadata": {**METADATA, "annotations": None}}
    metadata = (await client.apply(r.DEPLOYMENTS, document, field_manager="author"))["metadata"]
    assert "annotations" not in metadata
    assert metadata["managedFields"][0]["fieldsV1"]["f:metadata"] == {"f:annotations": {}}
