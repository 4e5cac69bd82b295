"""Applying, rolling back and pruning a project's objects beside those of others."""

import asyncio

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    DEPLOYMENTS,
    NAMESPACES,
    PERSISTENTVOLUMECLAIMS,
    PODS,
    SECRETS,
    SERVICEACCOUNTS,
    SERVICES,
    STATEFULSETS,
    STORAGECLASSES,
)
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.project.deploying.applying import Deployer
from sextant._tools.project.deploying.removal import Reason
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.trust.approval import Trust
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

pytestmark = pytest.mark.slow


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        yield cluster.client()


def service(port=5432, **spec):
    obj = workloads.service("db", {"app": "db"}, port, port)
    obj["metadata"]["namespace"] = "default"
    obj["spec"] |= spec
    return obj


async def deploy(client, project, obj, **trust):
    applied = []
    workloads.mark_objects([obj], project)
    await Deployer(client, project, "default", Trust(**trust)).apply([obj], applied)
    return applied


async def test_an_object_of_no_project_is_adopted_only_if_told_and_another_projects_is_refused(client):
    await client.create(SERVICES, service(), "default")
    with pytest.raises(DevError, match="--adopt"):
        await deploy(client, "shop", service())
    assert (await deploy(client, "shop", service(), adopts=True))[0].is_adopted
    assert not (await deploy(client, "shop", service()))[0].is_adopted
    before = await client.get(SERVICES, "db", "default")
    with pytest.raises(DevError, match="service/db in the namespace default belongs to the project shop"):
        await deploy(client, "blog", service(3306, clusterIP="None"))
    await Deployer(client, "blog", "default").prune([], everywhere=True)
    assert await client.get(SERVICES, "db", "default") == before


async def test_a_replaced_service_comes_back_after_a_failure(client):
    (first,) = await deploy(client, "shop", service())
    deployer = Deployer(client, "shop", "default")
    await deployer.roll_back(await deploy(client, "shop", service(clusterIP="None")))
    assert (await client.get(SERVICES, "db", "default"))["spec"] == first.obj["spec"]
    with pytest.raises(DevError, match="was refused"):
        await deploy(client, "shop", service(70000, clusterIP="None"))
    assert (await client.get(SERVICES, "db", "default"))["spec"] == first.obj["spec"]
    assert await deployer.prune([], everywhere=True) == (["service/db"], {})


async def test_a_kind_that_may_not_be_listed_does_not_stop_the_pruning(client, monkeypatch, caplog):
    await deploy(client, "shop", service())
    real = type(client).list

    async def restricted(self, resource, *arguments, **options):
        if resource.kind == SECRETS.kind:
            raise StatusError({"code": 403})
        return await real(self, resource, *arguments, **options)

    monkeypatch.setattr(type(client), "list", restricted)
    assert await Deployer(client, "shop", "default").prune([], everywhere=False) == (["service/db"], {})
    assert "none of them is deleted: Secret" in caplog.text


CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


async def test_a_rollback_keeps_the_new_namespace_of_a_new_claim(client):
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": CLAIM_SPEC}
    applied = await deploy(client, "shop", namespace)
    applied += await deploy(client, "shop", {**claim, "metadata": {"name": "data", "namespace": "new"}})
    await Deployer(client, "shop", "default").roll_back(applied)
    assert "deletionTimestamp" not in (await client.get(NAMESPACES, "new"))["metadata"]


@pytest.mark.parametrize("way", ["delete", "prune", "rollback", "volumes"])
@pytest.mark.long(but_every=4)
async def test_the_claims_of_a_stateful_set_go_only_with_the_volumes_whatever_its_policy(way):
    spec = {
        "selector": {"matchLabels": {"app": "db"}},
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM_SPEC}],
    }
    metadata = {"name": "db", "namespace": "default"}
    async with Cluster(ClusterOptions(scheduler=False)) as cluster:
        client = cluster.client()
        deployer = Deployer(client, "shop", "default")
        obj = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec}
        applied = await deploy(client, "shop", obj)

        async def remaining():
            lists = [await client.list(kind, "default") for kind in (PERSISTENTVOLUMECLAIMS, PODS)]
            found = [item["metadata"] for listed in lists for item in listed["items"] or ()]
            return {one["name"]: bool(one.get("ownerReferences")) for one in found if "deletionTimestamp" not in one}

        await becomes(remaining, {"data-db-0": True, "db-0": True})
        if way in ("delete", "volumes"):
            await deployer.adopt_claims()
        if way == "rollback":
            await deployer.roll_back(applied)
        else:
            _, kept = await deployer.prune([], everywhere=True, volumes=way == "volumes")
            assert list(kept) == ([] if way == "volumes" else ["persistentvolumeclaim/data-db-0"])
        await becomes(remaining, {} if way == "volumes" else {"data-db-0": False})


async def create_claim(client, name, owner):
    reference = {key: owner[key] for key in ("apiVersion", "kind")}
    reference |= {key: owner["metadata"][key] for key in ("name", "uid")}
    claim = {"metadata": {"name": name, "ownerReferences": [reference]}, "spec": CLAIM_SPEC}
    await client.create(PERSISTENTVOLUMECLAIMS, claim, "default")


def stateful_set():
    spec = {
        "selector": {"matchLabels": {"app": "db"}},
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
    }
    metadata = {"name": "db", "namespace": "default"}
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec}


async def test_a_stateful_set_stays_until_its_controller_has_given_up_its_claims(client, monkeypatch, caplog):
    monkeypatch.setattr("sextant._shared.kube.client.apply.pruning._CONFIRM_SECONDS", 0.1)
    deployer = Deployer(client, "shop", "default")
    applied = await deploy(client, "shop", service()) + await deploy(client, "shop", stateful_set())
    await create_claim(client, "data-db-0", applied[1].obj)
    for _ in range(2):  # the second attempt finds the policy changed already
        with pytest.raises(DevError, match="statefulset/db is not deleted"):
            await deployer.prune([], everywhere=True)
    await deployer.roll_back(applied)
    assert "statefulset/db is not deleted" in caplog.text
    assert [resource.kind for resource, _ in await deployer.own_objects(everywhere=True)] == ["StatefulSet"]
    live = await client.get(STATEFULSETS, "db", "default")
    status = {"status": {"observedGeneration": live["metadata"]["generation"]}}
    await client.patch(STATEFULSETS, "db", status, "default", subresource="status")
    assert await deployer.prune([], everywhere=True) == (["statefulset/db"], {})
    assert not (await client.get(PERSISTENTVOLUMECLAIMS, "data-db-0", "default"))["metadata"].get("ownerReferences")


@pytest.mark.parametrize("through", ["", "StatefulSet", "Pod"])
async def test_an_object_that_would_take_a_claim_with_it_goes_only_with_the_volumes(client, through):
    deployer, applied = Deployer(client, "shop", "default"), await deploy(client, "shop", service())
    owner = applied[0].obj
    if through:
        reference = {"apiVersion": "v1", "kind": "Service", "name": "db", "uid": owner["metadata"]["uid"]}
        obj = stateful_set()
        obj["metadata"]["ownerReferences"] = [reference]
        if through == "Pod":
            await client.create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
            obj |= {"apiVersion": "v1", "kind": "Pod", "spec": obj["spec"]["template"]["spec"]}
        owner = await client.create(PODS if through == "Pod" else STATEFULSETS, obj, "default")
    await create_claim(client, "data", owner)
    await create_claim(client, "other", {**owner, "kind": "Unserved", "metadata": {"name": "x", "uid": "x"}})
    if through != "Pod":  # whose claims are ephemeral volumes
        await deployer.roll_back(applied)
        assert await deployer.prune([], everywhere=True) == ([], {"service/db": Reason("it owns a volume claim")})
    assert await deployer.prune([], everywhere=True, volumes=through != "Pod") == (["service/db"], {})


async def test_a_rollback_keeps_the_definition_of_an_object_that_owns_a_claim(client):
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "a.example", "scope": "Namespaced", "names": {"plural": "dbs", "kind": "Db"}}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    definition |= {"metadata": {"name": "dbs.a.example"}, "spec": spec | {"versions": [version]}}
    database = {"apiVersion": "a.example/v1", "kind": "Db", "metadata": {"name": "db", "namespace": "default"}}
    deployer, applied = Deployer(client, "shop", "default"), []
    await deployer.apply([definition, database], applied)
    await create_claim(client, "data", applied[1].obj)
    await deployer.roll_back(applied)
    for change in applied:
        assert "deletionTimestamp" not in (await client.get(change.resource, change.name, change.namespace))["metadata"]


def manifest(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "default"}, **fields}


async def test_a_rollback_restores_all_that_it_can_and_names_the_rest(client, caplog):
    async def release(value, size, **fields):
        spec = CLAIM_SPEC | {"storageClassName": "big", "resources": {"requests": {"storage": size}}}
        return [
            *await deploy(client, "shop", manifest("ConfigMap", "settings", data={"a": value})),
            *await deploy(client, "shop", manifest("ConfigMap", "frozen", data={"a": value}, **fields)),
            *await deploy(client, "shop", manifest("PersistentVolumeClaim", "data", spec=spec)),
        ]

    await client.create(STORAGECLASSES, {"metadata": {"name": "big"}, "provisioner": "a", "allowVolumeExpansion": True})
    await release("good", "1Gi")
    bound = {"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}}
    await client.patch(PERSISTENTVOLUMECLAIMS, "data", bound, "default", subresource="status")
    applied = await release("broken", "2Gi", immutable=True)
    await client.patch(CONFIGMAPS, "settings", {"data": {"theirs": "1"}}, "default")
    assert not await Deployer(client, "shop", "default").roll_back(applied)
    assert (await client.get(CONFIGMAPS, "settings", "default"))["data"] == {"a": "good", "theirs": "1"}
    assert "persistentvolumeclaim/data is not rolled back: it keeps its new size" in caplog.text
    assert "configmap/frozen is not rolled back" in caplog.text
    (next_one,) = await deploy(client, "shop", manifest("ConfigMap", "settings", data={"b": "1"}))
    assert next_one.obj["data"] == {"b": "1", "theirs": "1"}


def deployment(**spec):
    obj = stateful_set() | {"kind": "Deployment"}
    return obj | {"spec": {key: obj["spec"][key] for key in ("selector", "template")} | spec}


async def test_a_refused_deployment_keeps_its_strategy(client, monkeypatch):
    recreate = {"type": "Recreate"}
    (first,) = await deploy(client, "shop", deployment())
    with pytest.raises(DevError, match=r"is invalid: spec\.replicas"):
        await deploy(client, "shop", deployment(strategy=recreate, replicas=-1))
    assert await client.get(DEPLOYMENTS, "db", "default") == first.obj

    applied = await deploy(client, "shop", deployment(strategy=recreate))
    assert applied[0].obj["spec"]["strategy"] == recreate
    assert await Deployer(client, "shop", "default").roll_back(applied)
    real = type(client).apply

    async def denied_after_validation(self, *arguments, **options):
        await real(self, *arguments, **options | {"dry_run": True})
        raise StatusError({"code": 403, "message": "denied by a webhook"})

    monkeypatch.setattr(type(client), "apply", denied_after_validation)
    with pytest.raises(DevError, match="denied by a webhook"):
        await deploy(client, "shop", deployment(strategy=recreate))
    assert (await client.get(DEPLOYMENTS, "db", "default"))["spec"] == first.obj["spec"]


async def test_a_replaced_object_that_does_not_go_is_reported(client, monkeypatch):
    monkeypatch.setattr("sextant._shared.kube.client.apply.journal._DELETION_SECONDS", 0)
    await deploy(client, "shop", service())
    await client.patch(SERVICES, "db", {"metadata": {"finalizers": ["a.example/hold"]}}, "default")
    with pytest.raises(DevError, match=r"service/db .* still there .*finalizers: a.example/hold"):
        await deploy(client, "shop", service(clusterIP="None"))


async def test_an_apply_whose_answer_is_lost_is_rolled_back(client, monkeypatch):
    await deploy(client, "shop", manifest("ConfigMap", "old", data={"a": "good"}))
    deployer = Deployer(client, "shop", "default")
    real = type(client).apply
    failures = {
        "old": TransportError("reset", sent=True),
        "new": asyncio.CancelledError(),
        "late": StatusError({"code": 504}),
        "unsent": TransportError("refused", sent=False),
    }

    async def unanswered(self, resource, obj, **options):
        await real(self, resource, obj, **options | {"dry_run": obj["metadata"]["name"] == "unsent"})
        raise failures[obj["metadata"]["name"]]

    monkeypatch.setattr(type(client), "apply", unanswered)
    applied = []
    for name in failures:
        with pytest.raises((TransportError, asyncio.CancelledError, DevError)):
            await deployer.apply([manifest("ConfigMap", name, data={"a": "broken"})], applied)
    assert await deployer.roll_back(applied)
    left = (await client.list(CONFIGMAPS, "default"))["items"]
    assert [one["data"] for one in left if one["metadata"]["name"] in failures] == [{"a": "good"}]


@pytest.mark.parametrize("kind", ["Deployment", "Pod"])
@pytest.mark.parametrize(
    ("reason", "is_new_run", "is_replaced"),
    [
        ("ImagePullBackOff", True, True),
        ("ErrImageNeverPull", True, True),
        ("ContainerCreating", True, False),
        ("ImagePullBackOff", False, False),
    ],
)
async def test_a_new_run_replaces_a_pod_that_has_missed_its_image(client, kind, reason, is_new_run, is_replaced):
    await client.create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
    metadata = {"name": "web", "namespace": "default"}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "web:1"}]}}
    if kind == "Pod":
        obj = {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": template["spec"]}
    else:
        spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
        obj = {"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}
    await deploy(client, "shop", obj)
    if kind != "Pod":
        await client.create(PODS, template | {"metadata": template["metadata"] | metadata}, "default")
    status = {"containerStatuses": [{"name": "c", "state": {"waiting": {"reason": reason}}}]}
    pod = await client.patch(PODS, "web", {"status": status}, "default", subresource="status")
    await Deployer(client, "shop", "default").apply([obj], [], is_new_run=is_new_run)
    left = [one["metadata"]["uid"] for one in (await client.list(PODS, "default"))["items"] or ()]
    assert (pod["metadata"]["uid"] not in left) == is_replaced
