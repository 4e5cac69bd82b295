"""``dev --delete`` removes what the project has made, in an order that lets operators finish, and nothing else."""

import asyncio

import pytest

from sextant._project.deploying.applying import Deployer
from sextant._project.errors import DevError
from sextant._project.manifests import workloads
from sextant._project.records import Record, write_record
from sextant.client.lookup import find
from sextant.client.resources import CONFIGMAPS, DEPLOYMENTS, NAMESPACES, ResourceType
from sextant.testing.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

GREETINGS = ResourceType(group="example.test", version="v1", kind="Greeting", plural="greetings", namespaced=True)
DEFINITION = "customresourcedefinition/greetings.example.test"


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(scheduler=False)) as cluster:
        yield cluster.client()


def obj(api_version, kind, name, **metadata):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, **metadata}}


async def deploy_operator(client, said):
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"kind": "Greeting", "plural": "greetings"}
    spec = {"group": "example.test", "scope": "Namespaced", "names": names, "versions": [version]}
    definition = obj("apiextensions.k8s.io/v1", "CustomResourceDefinition", "greetings.example.test") | {"spec": spec}
    operator = workloads.generate_workload("operator", None)[0]
    operator["metadata"]["namespace"] = "default"
    greeting = obj("example.test/v1", "Greeting", "world", namespace="default", finalizers=["example.test/cleanup"])
    workloads.mark_objects([definition, operator, greeting], "shop")
    deployer = Deployer(client, "shop", "default", report=said.append)
    await deployer.apply([definition, operator, greeting], [])
    return deployer


async def test_the_operator_runs_until_it_has_finalized_its_objects(client):
    said = []
    deployer = await deploy_operator(client, said)
    pruning = asyncio.create_task(deployer.prune([], everywhere=True))

    async def is_ending():
        return "deletionTimestamp" in (await client.get(GREETINGS, "world", "default"))["metadata"]

    await becomes(is_ending, True)
    assert (said, bool(await find(client, DEPLOYMENTS, "operator", "default"))) == ([], True)
    await client.patch(GREETINGS, "world", {"metadata": {"finalizers": None}}, "default")
    await pruning
    assert await deployer.remove_holders(volumes=False) == {}
    assert said == ["deleted greeting/world", "deleted deployment/operator", f"deleted {DEFINITION}"]


async def test_an_object_that_stays_is_not_called_deleted_and_keeps_its_operator(client, monkeypatch):
    monkeypatch.setattr("sextant.client._apply.journal._DELETION_SECONDS", 0.1)
    said = []
    deployer = await deploy_operator(client, said)
    with pytest.raises(DevError, match=r"greeting/world is not deleted: .*example\.test/cleanup"):
        await deployer.prune([], everywhere=True)
    assert (said, bool(await find(client, DEPLOYMENTS, "operator", "default"))) == ([], True)
    assert list(await deployer.remove_holders(volumes=True)) == [DEFINITION]


@pytest.mark.parametrize("is_shared", [False, True])
async def test_a_namespace_that_was_made_for_the_project_goes_only_if_it_is_empty(client, is_shared):
    settings = obj("v1", "ConfigMap", "own", namespace="more")
    workloads.mark_objects([settings], "shop")
    deployer = Deployer(client, "shop", "default")
    await deployer.apply([settings], [])
    if is_shared:
        await client.create(CONFIGMAPS, {"metadata": {"name": "theirs"}}, "more")
    await deployer.prune([], everywhere=True, volumes=True)
    kept = await deployer.remove_holders(volumes=True)
    assert kept == ({"namespace/more": "it holds configmap/theirs"} if is_shared else {})
    assert bool(await find(client, NAMESPACES, "more")) == is_shared


@pytest.mark.parametrize("existed", [False, True])
async def test_a_cluster_wide_object_of_0_5_0_goes_only_if_dev_has_made_it(client, existed):
    await write_record(client, Record("shop", "default"))
    deployer = Deployer(client, "shop", "default")
    role = obj("rbac.authorization.k8s.io/v1", "ClusterRole", "reader")
    resource = (await deployer.discovery.resource_of(role)).type
    if existed:
        await client.apply(
            resource, obj(role["apiVersion"], "ClusterRole", "reader", labels={"a": "b"}), field_manager="x"
        )
    workloads.mark_objects([role], "shop")
    await client.apply(resource, role, field_manager="sextant-dev")
    await deployer.prune([], everywhere=True)
    assert bool(await find(client, resource, "reader")) == existed
