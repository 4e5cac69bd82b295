"""``ctx.apply`` and ``ctx.delete`` touch only the operator's own objects, and ``ctx.create_once`` changes none."""

import secrets

import pytest

from sextant._shared.kube.client.controller import ownership
from sextant._shared.kube.client.controller.custom import CustomResource, crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.ownership import NotOwnedError
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant.client.types import CLUSTERROLES

MAPS = "/api/v1/namespaces/default/configmaps"
SITES = "/apis/example.com/v1/namespaces/default/sites"
CLUSTER_ROLES = "/apis/rbac.authorization.k8s.io/v1/clusterroles"


@crd(group="example.com")
class Site(CustomResource[dict[str, str], None]):
    pass


def site(name="a", **spec):
    return {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": name}, "spec": spec}


def config_map(value, **metadata):
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m", **metadata}, "data": {"key": value}}


def publishing(owns=(CONFIGMAPS,), adopt=False, **metadata):
    app = Operator("sites")

    @app.reconciler(Site, owns=owns)
    async def publish(site, ctx):
        await ctx.apply(config_map(site.spec.get("value", site.name), **metadata), adopt=adopt)

    return app


def stored(cluster):
    found = cluster.call("GET", f"{MAPS}/m")
    return found["data"]["key"], [owner["name"] for owner in found["metadata"].get("ownerReferences", ())]


def failure(cluster, name="a"):
    conditions = cluster.call("GET", f"{SITES}/{name}").get("status", {}).get("conditions", ())
    return "".join(condition["message"] for condition in conditions)


@pytest.mark.parametrize("owns", [(CONFIGMAPS,), ()], ids=["cached", "not cached"])
def test_somebody_elses_object_is_refused_until_it_is_gone(cluster, owns):
    cluster.apply(config_map("theirs"))
    operator = cluster.start(publishing(owns))
    cluster.apply(site())
    operator.settle()
    assert stored(cluster) == ("theirs", [])
    assert "ConfigMap default/m exists, and this operator did not make it" in failure(cluster)
    assert "adopt=True" in failure(cluster)
    cluster.call("DELETE", f"{MAPS}/m")
    operator.advance(5)
    assert (stored(cluster), failure(cluster)) == (("a", ["a"]), "")


def test_an_object_is_adopted_on_request(cluster):
    cluster.apply(config_map("theirs"))
    operator = cluster.start(publishing(adopt=True))
    cluster.apply(site())
    operator.settle()
    assert stored(cluster) == ("a", ["a"])


def test_the_object_of_another_owner_is_refused(cluster):
    operator = cluster.start(publishing(), rbac=True)
    for name in "ab":
        cluster.apply(site(name))
        operator.settle()
    assert stored(cluster) == ("a", ["a"])
    assert "belongs to Site a" in failure(cluster, "b")


@pytest.mark.parametrize("metadata", [{}, {"ownerReferences": []}], ids=["owned", "without an owner"])
def test_what_a_forced_apply_of_an_earlier_release_made_is_still_updated(cluster, metadata):
    earlier = cluster.start(publishing(adopt=True, **metadata))
    cluster.apply(site(value="old"))
    earlier.settle()
    earlier.stop()
    cluster.apply(site(value="new"))
    cluster.start(publishing(**metadata))
    assert stored(cluster)[0] == "new"


@pytest.mark.parametrize("existed", [False, True], ids=["created", "replaced"])
def test_an_object_that_appears_between_the_check_and_the_write_is_not_overwritten(cluster, monkeypatch, existed):
    app, refusals, read = Operator("sites"), [], ownership.find

    async def read_and_interfere(client, *arguments):
        found = await read(client, *arguments)
        monkeypatch.setattr(ownership, "find", read)
        if found:
            await client.delete(CONFIGMAPS, "m", "default")
        await client.create(CONFIGMAPS, config_map("theirs"), "default")
        return found

    @app.reconciler(Site)
    async def publish(_site, ctx):
        if existed:
            await ctx.apply(config_map("first"))
        monkeypatch.setattr(ownership, "find", read_and_interfere)
        with pytest.raises(NotOwnedError) as refusal:
            await ctx.apply(config_map("second"))
        refusals.append(refusal)

    operator = cluster.start(app)
    cluster.apply(site())
    operator.settle()
    assert (stored(cluster), len(refusals)) == (("theirs", []), 1)


def test_a_namespace_that_only_has_to_exist_may_be_anybodys(cluster):
    app = Operator("sites")

    @app.reconciler(Site)
    async def publish(site, ctx):
        await ctx.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}})
        await ctx.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "own", "labels": site.spec}})

    operator = cluster.start(app)
    for labels in ({}, {"tier": "web"}):
        cluster.apply(site(**labels))
        operator.settle()
    assert cluster.call("GET", "/api/v1/namespaces/own")["metadata"]["labels"]["tier"] == "web"
    assert "annotations" not in cluster.call("GET", "/api/v1/namespaces/default")["metadata"]


def test_a_generated_password_is_created_once_and_not_pruned(cluster):
    app, seen = Operator("sites"), []

    @app.reconciler(Site, owns=[CONFIGMAPS], prune=True, every=10)
    async def publish(_site, ctx):
        seen.append((await ctx.create_once(config_map(secrets.token_hex())))["data"]["key"])

    operator = cluster.start(app, rbac=True)
    cluster.apply(site())
    operator.advance(15)
    operator.stop()
    cluster.start(app, rbac=True)
    assert len(seen) > 2
    assert set(seen) == {stored(cluster)[0]}


def deleting(**metadata):
    app = Operator("sites")

    @app.reconciler(Site, owns=[CONFIGMAPS])
    async def publish(site, ctx):
        if "value" in site.spec:
            await ctx.apply(config_map(site.spec["value"], **metadata))
        else:
            await ctx.delete(CONFIGMAPS, "m")

    return app


def exists(cluster):
    return "m" in [found["metadata"]["name"] for found in cluster.call("GET", MAPS)["items"]]


@pytest.mark.parametrize("metadata", [{}, {"ownerReferences": []}], ids=["owned", "without an owner"])
def test_an_own_object_is_deleted(cluster, metadata):
    operator = cluster.start(deleting(**metadata), rbac=True)
    for spec in ({"value": "mine"}, {"other": ""}):
        cluster.apply(site(**spec))
        operator.settle()
        assert (exists(cluster), failure(cluster)) == ("value" in spec, "")


def test_somebody_elses_object_is_not_deleted(cluster):
    cluster.apply(config_map("theirs"))
    operator = cluster.start(deleting())
    cluster.apply(site())
    operator.settle()
    assert stored(cluster) == ("theirs", [])
    assert "this operator did not make it: catch NotOwnedError" in failure(cluster)


def test_the_object_of_another_owner_is_not_deleted(cluster):
    operator = cluster.start(deleting())
    for owner in (site("a", value="a"), site("b")):
        cluster.apply(owner)
        operator.settle()
    assert stored(cluster) == ("a", ["a"])
    assert "belongs to Site a" in failure(cluster, "b")


def test_an_object_that_is_replaced_between_the_check_and_the_deletion_stays(cluster, monkeypatch):
    operator, read = cluster.start(deleting()), ownership.find

    async def read_and_replace(client, *arguments):
        found = await read(client, *arguments)
        monkeypatch.setattr(ownership, "find", read)
        await client.delete(CONFIGMAPS, "m", "default")
        await client.create(CONFIGMAPS, config_map("theirs"), "default")
        return found

    cluster.apply(site(value="mine"))
    operator.settle()
    monkeypatch.setattr(ownership, "find", read_and_replace)
    cluster.apply(site(other=""))
    operator.settle()
    assert stored(cluster) == ("theirs", [])


def neighbour(cluster, namespace, **spec):
    """Create a Site with the usual name in a new namespace."""
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    cluster.apply({**site(**spec), "metadata": {"name": "a", "namespace": namespace}})


def neighbours_failure(cluster, namespace):
    found = cluster.call("GET", f"/apis/example.com/v1/namespaces/{namespace}/sites/a")
    return "".join(condition["message"] for condition in found.get("status", {}).get("conditions", ()))


@pytest.mark.parametrize(("first", "owner"), [("north", "Site north/a"), ("default", "Site a")])
def test_an_owner_in_another_namespace_does_not_overwrite_an_object(cluster, first, owner):
    operator = cluster.start(publishing(namespace="default"), rbac=True)
    for namespace in (first, "south"):
        neighbour(cluster, namespace, value=namespace)
        operator.settle()
    assert stored(cluster)[0] == first
    assert f"belongs to {owner}" in neighbours_failure(cluster, "south")


@pytest.mark.parametrize("first", ["north", "default"])
def test_an_owner_in_another_namespace_does_not_delete_an_object(cluster, first):
    app = Operator("sites")

    @app.reconciler(Site, owns=[CONFIGMAPS])
    async def publish(site, ctx):
        if "value" in site.spec:
            await ctx.apply(config_map(site.spec["value"], namespace="default"))
        else:
            await ctx.delete(CONFIGMAPS, "m", "default")

    operator = cluster.start(app)
    neighbour(cluster, first, value="mine")
    operator.settle()
    neighbour(cluster, "south")
    operator.settle()
    assert exists(cluster)
    neighbour(cluster, first, other="")
    operator.settle()
    assert not exists(cluster)


def test_an_object_without_an_owner_is_shared_across_namespaces(cluster):
    operator = cluster.start(publishing(namespace="default", ownerReferences=[]))
    for namespace in ("north", "south"):
        neighbour(cluster, namespace, value=namespace)
        operator.settle()
        assert stored(cluster) == (namespace, [])


@pytest.mark.parametrize("is_namespaced", [True, False], ids=["in another namespace", "cluster-scoped"])
def test_a_deleted_child_outside_its_owners_namespace_is_restored(cluster, is_namespaced):
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "m"}, "rules": []}
    child = config_map("mine", namespace="kube-public") if is_namespaced else role
    path = "/api/v1/namespaces/kube-public/configmaps/m" if is_namespaced else f"{CLUSTER_ROLES}/m"
    app = Operator("sites")

    @app.reconciler(Site, owns=[CONFIGMAPS, CLUSTERROLES])
    async def publish(_site, ctx):
        await ctx.apply(child)

    operator = cluster.start(app)
    cluster.apply(site())
    operator.settle()
    cluster.call("DELETE", path)
    operator.settle()
    metadata = cluster.call("GET", path)["metadata"]
    assert (metadata["annotations"], metadata.get("ownerReferences")) == ({"sextant.dev/owner": "Site default/a"}, None)
