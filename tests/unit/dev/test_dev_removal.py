"""``dev --delete`` removes what the project has made, in an order that lets operators finish, and nothing else."""

import asyncio

import pytest

from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import (
    CLUSTERROLES,
    CONFIGMAPS,
    DEPLOYMENTS,
    NAMESPACES,
    PERSISTENTVOLUMECLAIMS,
    SECRETS,
    ResourceType,
)
from sextant._shared.kube.kinds.docker_annotations import NETWORK_LABEL
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.networks import join_networks
from sextant._tools.project.deploying.ownership import Owner
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.records import Record, write_record
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.workloads import volumes
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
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
    definition = definition_of("Greeting", "Namespaced")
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
    pruning = asyncio.create_task(deployer.prune([], everywhere=True, is_asked=True))

    async def is_ending():
        return "deletionTimestamp" in (await client.get(GREETINGS, "world", "default"))["metadata"]

    await becomes(is_ending, True)
    assert (said, bool(await find(client, DEPLOYMENTS, "operator", "default"))) == ([], True)
    await client.patch(GREETINGS, "world", {"metadata": {"finalizers": None}}, "default")
    await pruning
    assert await deployer.remove_holders(volumes=False) == {}
    assert said == ["deleted greeting/world", "deleted deployment/operator", f"deleted {DEFINITION}"]


async def test_an_object_that_stays_is_not_called_deleted_and_keeps_its_operator(client, monkeypatch):
    monkeypatch.setattr("sextant._shared.kube.client.apply.journal._DELETION_SECONDS", 0.1)
    said = []
    deployer = await deploy_operator(client, said)
    with pytest.raises(DevError, match=r"greeting/world is not deleted: .*example\.test/cleanup"):
        await deployer.prune([], everywhere=True, is_asked=True)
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


RBAC = "rbac.authorization.k8s.io/v1"


def definition_of(kind, scope):
    plural = f"{kind.lower()}s"
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.test", "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]}
    return obj("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.example.test") | {"spec": spec}


def reader(group=""):
    return obj(RBAC, "ClusterRole", "reader") | {
        "rules": [{"apiGroups": [group], "resources": ["*"], "verbs": ["get"]}]
    }


def owned_by(owner):
    reference = {key: owner[key] for key in ("apiVersion", "kind")}
    return [reference | {key: owner["metadata"][key] for key in ("name", "uid")}]


async def deploy(client, project, *objects, namespace="default", trust=None):
    deployer, applied = Deployer(client, project, namespace, trust), []
    workloads.mark_objects(objects, project)
    await deployer.apply(objects, applied)

    async def is_served():
        kinds = {resource.type.kind for resource in (await Discovery(client).mapper()).preferred()}
        return kinds >= {one["spec"]["names"]["kind"] for one in objects if one["kind"] == "CustomResourceDefinition"}

    await becomes(is_served, True)
    return deployer, applied


def causes(outcome):
    deleted, spared = outcome
    return sorted(deleted), {name: reason.cause for name, reason in spared.items()}


@pytest.mark.parametrize("scope", ["Cluster", "Namespaced"])
async def test_a_custom_object_goes_only_with_the_volumes(client, scope):
    await deploy(client, "cloud", definition_of("Bucket", scope))
    await deploy(client, "shop", obj("example.test/v1", "Bucket", "photos", namespace="default"), reader())
    deployer, applied = await deploy(client, "shop", obj("example.test/v1", "Bucket", "pictures", namespace="default"))
    outcome = await deployer.prune(applied, everywhere=False)
    assert causes(outcome) == (["clusterrole/reader"], {"bucket/photos": "it may hold data"})
    assert list((await deployer.prune([], everywhere=True))[1]) == ["bucket/photos", "bucket/pictures"]
    assert await deployer.remove_holders(volumes=False) == {}
    deleted, spared = await deployer.prune([], everywhere=True, volumes=True)
    assert ({"bucket/photos", "bucket/pictures"} <= set(deleted), spared) == (True, {})


@pytest.mark.parametrize(("scope", "kept"), [("Cluster", ["bucket/photos"]), ("Namespaced", [])])
async def test_deleting_the_project_takes_its_namespaced_custom_objects(client, scope, kept):
    await deploy(client, "cloud", definition_of("Bucket", scope))
    deployer, _ = await deploy(client, "shop", obj("example.test/v1", "Bucket", "photos", namespace="default"))
    _, spared = await deployer.prune([], everywhere=True, is_asked=True)
    assert list(spared) == kept


async def test_a_rollback_keeps_a_new_custom_object(client, caplog):
    await deploy(client, "cloud", definition_of("Greeting", "Namespaced"))
    deployer, applied = await deploy(client, "shop", obj("example.test/v1", "Greeting", "world", namespace="default"))
    assert not await deployer.roll_back(applied)
    assert "greeting/world is not rolled back: it may hold data" in caplog.text
    assert await find(client, GREETINGS, "world", "default")


async def test_a_setting_of_the_mesh_that_has_left_the_project_goes(client):
    definition = definition_of("Sidecar", "Namespaced")
    definition["metadata"]["name"] = "sidecars.networking.istio.io"
    definition["spec"]["group"] = "networking.istio.io"
    await deploy(client, "mesh", definition)
    deployer, _ = await deploy(client, "shop", obj("networking.istio.io/v1", "Sidecar", "web", namespace="default"))
    assert await deployer.prune([], everywhere=True) == (["sidecar/web"], {})


@pytest.mark.parametrize("made", [reader(), obj("v1", "Namespace", "tenant")], ids=lambda made: made["kind"])
async def test_a_cluster_wide_object_with_copied_labels_is_not_the_projects(client, made):
    deployer, applied = await deploy(client, "shop", obj("v1", "ConfigMap", "queue", namespace="kube-public"))
    resource = (await deployer.discovery.resource_of(made)).type
    metadata = made["metadata"] | {"labels": applied[0].obj["metadata"]["labels"]}
    await client.apply(resource, made | {"metadata": metadata}, field_manager="operator")
    assert await deployer.prune([], everywhere=True, volumes=True) == (["configmap/queue"], {})
    assert await deployer.remove_holders(volumes=True) == {}
    assert "deletionTimestamp" not in (await client.get(resource, metadata["name"]))["metadata"]


@pytest.mark.parametrize("is_owner_gone", [False, True])
async def test_a_namespace_stays_with_what_a_cluster_wide_object_owns_in_it(client, is_owner_gone):
    deployer, _ = await deploy(client, "shop", obj("v1", "ConfigMap", "own", namespace="more"))
    owner = await client.create(CLUSTERROLES, reader())
    await client.create(SECRETS, {"metadata": {"name": "theirs", "ownerReferences": owned_by(owner)}}, "more")
    if is_owner_gone:
        await client.delete(CLUSTERROLES, "reader")
    await deployer.prune([], everywhere=True)
    kept = await deployer.remove_holders(volumes=False)
    assert kept == ({} if is_owner_gone else {"namespace/more": "it holds secret/theirs"})


@pytest.mark.parametrize("other", ["blog", "shop"])
async def test_what_another_project_has_borrowed_stays_until_that_is_deleted(client, other):
    await deploy(client, "shop", reader(), definition_of("Greeting", "Namespaced"))
    borrower, applied = await deploy(client, other, reader(), definition_of("Greeting", "Namespaced"), namespace="b")
    await borrower.prune(applied, everywhere=True)
    await deploy(client, "shop", reader(), definition_of("Greeting", "Namespaced"))
    owner = Deployer(client, "shop", "default")
    cause = f"the project {other} in the namespace b uses it"
    assert causes(await owner.prune([], everywhere=True, volumes=True)) == ([], {"clusterrole/reader": cause})
    assert await owner.remove_holders(volumes=True) == {DEFINITION: cause}
    assert await borrower.prune([], everywhere=True) == ([], {})
    assert await owner.prune([], everywhere=True) == (["clusterrole/reader"], {})
    assert await owner.remove_holders(volumes=False) == {}


async def test_what_is_adopted_from_another_project_stays_for_that(client):
    await deploy(client, "shop", reader())
    adopter, _ = await deploy(client, "blog", reader("apps"), trust=Trust(adopts=True))
    cause = "the project shop in the namespace default uses it"
    assert causes(await adopter.prune([], everywhere=True)) == ([], {"clusterrole/reader": cause})


@pytest.mark.parametrize("brings", ["definition", "rights", "nothing"])
async def test_the_operator_stays_with_its_custom_object(client, brings):
    workload = workloads.generate_workload("main", None)[0]
    workload["metadata"]["namespace"] = "default"
    reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "reader"}
    binding = obj(RBAC, "ClusterRoleBinding", "reader") | {"roleRef": reference}
    await deploy(client, "shop" if brings == "definition" else "other", definition_of("Greeting", "Namespaced"))
    greeting = obj("example.test/v1", "Greeting", "world", namespace="default")
    role = reader("example.test" if brings == "rights" else "apps")
    deployer, _ = await deploy(client, "shop", greeting, workload, role, binding)
    metadata = {"name": "data", "ownerReferences": owned_by(await client.get(GREETINGS, "world", "default"))}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await client.create(PERSISTENTVOLUMECLAIMS, {"metadata": metadata, "spec": spec}, "default")
    rest = ["clusterrole/reader", "clusterrolebinding/reader", "deployment/main"]
    deleted, spared = causes(await deployer.prune([], everywhere=True))
    assert spared.pop("greeting/world") == "it owns a volume claim"
    if brings == "nothing":
        assert (deleted, spared) == (rest, {})
    else:
        assert (deleted, spared) == ([], dict.fromkeys(rest, "it may belong to the operator of greeting/world"))
        deleted, spared = await deployer.prune([], everywhere=True, volumes=True)
        assert (deleted[0], sorted(deleted[1:]), spared) == ("greeting/world", rest, {})


async def test_a_namespace_that_was_made_to_join_a_network_goes_with_the_project(client):
    await join_networks(client, Owner("shop", "new"), {f"{NETWORK_LABEL}front": "shared"})
    assert await Deployer(client, "shop", "new").remove_holders(volumes=True) == {}
    assert await find(client, NAMESPACES, "new") is None


def mounting(name, claim, replicas):
    deployment = workloads.generate_workload(name, None)[0]
    deployment["metadata"]["namespace"] = "default"
    deployment["spec"]["replicas"] = replicas
    volumes.add_mount(deployment["spec"]["template"], volumes.claimed_volume(claim), "/data", read_only=False)
    return deployment


@pytest.mark.parametrize("replicas", [0, 1])
async def test_a_claim_stays_while_somebody_elses_workload_mounts_it(client, replicas):
    objects = [volumes.claim("data"), mounting("own", "data", 1)]
    objects[0]["metadata"]["namespace"] = "default"
    workloads.mark_objects(objects, "shop")
    deployer = Deployer(client, "shop", "default")
    await deployer.apply(objects, [])
    await client.create(DEPLOYMENTS, mounting("theirs", "data", replicas), "default")
    _, kept = await deployer.prune([], everywhere=True, volumes=True)
    assert [reason.cause for reason in kept.values()] == ["deployment/theirs mounts it"]
    assert "deletionTimestamp" not in (await client.get(PERSISTENTVOLUMECLAIMS, "data", "default"))["metadata"]
    await client.delete(DEPLOYMENTS, "theirs", "default")
    assert await deployer.prune([], everywhere=True, volumes=True) == (["persistentvolumeclaim/data"], {})


@pytest.mark.parametrize(("is_external", "adopts"), [(False, True), (True, False)])
async def test_a_manifests_claim_that_exists_is_adopted_or_shared(client, is_external, adopts):
    await client.create(PERSISTENTVOLUMECLAIMS, volumes.claim("data"), "default")
    claim = volumes.claim("data")
    claim["metadata"]["namespace"] = "default"
    workloads.mark_objects([claim], "shop")
    with pytest.raises(DevError, match="--adopt"):
        await Deployer(client, "shop", "default").apply([claim], [])
    claim["metadata"]["annotations"] = {"sextant.dev/external": str(is_external).lower()}
    deployer = Deployer(client, "shop", "default", Trust(adopts=adopts))
    await deployer.apply([claim], [])
    await deployer.prune([], everywhere=True, volumes=True)
    assert bool(await find(client, PERSISTENTVOLUMECLAIMS, "data", "default")) == is_external
