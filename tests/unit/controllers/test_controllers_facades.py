"""The Deployments, Jobs and Services that describe the containers of Compose services."""

import asyncio
import itertools
import json
from types import SimpleNamespace

import pytest

from sextant._compose.configs.planning import plan_project
from sextant._compose.configs.plans import Place
from sextant._compose.convergence.cluster import services
from sextant._compose.definition import Choice, load_definition
from sextant._diagnosis.collector import _Reader
from sextant._project.deploying.applying import Deployer
from sextant.api._containers import CONTAINER_LABEL, FACADE_LABEL, SCHEDULER, STATE_ANNOTATION
from sextant.api._facades import OUTLINE_ANNOTATION, gives_way
from sextant.api._workloads.rollout import condition, is_rolled_out
from sextant.apimachinery import meta
from sextant.apimachinery.managedfields import LAST_APPLIED
from sextant.apimachinery.status import StatusError
from sextant.apiserver.persistence.keyrange import ObjectStorage
from sextant.client import resources as r
from sextant.client._facades import FACADE_TYPES, withhold_facades
from sextant.client.rest import STRATEGIC_PATCH, DeleteOptions, WriteOptions
from sextant.controllers._facades import controller, status
from sextant.controllers.deployment import controller as deployments
from sextant.metrics.kubestate.exporter import exposition

pytestmark = pytest.mark.ci

COMPOSE_FILE = """
services:
  migrate: {image: app:1}
  web:
    image: app:1
    ports: ["8080:80", "53:5353/udp"]
    depends_on: {migrate: {condition: service_completed_successfully}}
"""
ALL = {"Deployment/web", "Job/migrate", "Service/web-port-8080", "Service/web-udp-53"}
REMEDY = "only describes the containers of the Compose service .*SEXTANT_COMPOSE_KUBERNETES=1"


class Shop:
    """A project, announced by the code of ``compose up``, whose pods are written as the engine and the node do."""

    def __init__(self, world, namespace, folder):
        self.world, self.client, self.namespace, self.folder = world, world.client, namespace, folder
        self.warnings = []
        output = SimpleNamespace(warn=self.warnings.append)
        self.session = SimpleNamespace(client=self.client, place=("shop", namespace), output=output)
        self._numbers = itertools.count()

    async def announce(self, text=COMPOSE_FILE, keys=("migrate", "web")):
        (self.folder / "compose.yaml").write_text(text)
        definition = load_definition(Choice([str(self.folder / "compose.yaml")], "shop", str(self.folder)))
        self.session.definition = definition
        plans = plan_project(definition, Place("shop", self.namespace, self.folder / "data"), list(keys)).services
        await services._announce(self.session, [plans[key] for key in keys], dict.fromkeys(keys, "sha256:1"))

    async def run(self, service, phase, **state):
        number = next(self._numbers)
        labels = {"app.kubernetes.io/name": service, "sextant.dev/project": "shop", CONTAINER_LABEL: f"c{number}"}
        metadata = {"name": f"{service}-{number}", "labels": labels, "annotations": annotated(state)}
        spec = {"containers": [{"name": service, "image": "app:1"}], "schedulerName": SCHEDULER, "nodeName": "node-1"}
        await self.client.create(r.PODS, {"metadata": metadata, "spec": spec}, self.namespace)
        await self.report(metadata["name"], phase, **state)
        return metadata["name"]

    async def report(self, pod, phase, **state):
        await self.client.patch(r.PODS, pod, {"metadata": {"annotations": annotated(state)}}, self.namespace)
        await self.client.patch(r.PODS, pod, {"status": {"phase": phase}}, self.namespace, subresource="status")

    async def facades(self):
        listed = [(kind, await self.world.items(one, self.namespace)) for kind, one in FACADE_TYPES.items()]
        return {
            f"{kind}/{meta.name(obj)}" for kind, items in listed for obj in items if FACADE_LABEL in meta.labels(obj)
        }

    async def has(self, names):
        async def check():
            return await self.facades() == names

        await self.world.until(check)

    async def shows(self, resource, name, holds):
        async def check():
            obj = await self.world.get(resource, name, self.namespace)
            return obj if obj and holds(obj) else None

        return await self.world.until(check)


def annotated(state):
    return {STATE_ANNOTATION: json.dumps({"name": "shop-1", **state})}


def is_available(deployment):
    return is_rolled_out(deployment) and condition(deployment, "Available", "True")


def is_unavailable(deployment):
    return not is_rolled_out(deployment) and condition(deployment, "Available", "False")


@pytest.fixture
async def shop(world, tmp_path):
    world.kubelet.phase_of = lambda _pod: "Pending"
    namespace = await world.namespace()
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    (tmp_path / "shop").mkdir()
    return Shop(world, namespace, tmp_path / "shop")


async def test_each_service_and_port_gets_a_facade_that_starts_nothing(shop):
    await shop.announce()
    await shop.has(ALL)
    web = await shop.shows(r.DEPLOYMENTS, "web", is_unavailable)
    assert "sextant.dev/project" not in meta.labels(web)
    port = (await shop.client.get(r.SERVICES, "web-port-8080", shop.namespace))["spec"]
    assert (port["type"], port["ports"]) == ("ClusterIP", [{"port": 8080, "targetPort": 80, "protocol": "TCP"}])
    await shop.announce(COMPOSE_FILE.replace("8080", "8081").replace("app:1", "app:2"))
    await shop.has(ALL - {"Service/web-port-8080"} | {"Service/web-port-8081"})
    await shop.shows(r.DEPLOYMENTS, "web", lambda obj: "app:2" in json.dumps(obj) and meta.uid(obj) == meta.uid(web))
    assert not await shop.world.items(r.PODS, shop.namespace)
    assert not await shop.world.items(r.REPLICASETS, shop.namespace)
    assert not shop.warnings


async def test_a_job_is_known_before_the_service_that_awaits_it_is_up(shop):
    await shop.announce(keys=["migrate"])
    await shop.has({"Job/migrate"})


async def test_a_project_without_outlines_gets_its_facades_from_the_controller_alone(shop, monkeypatch):
    annotations = services._annotations
    monkeypatch.setattr(
        services, "_annotations", lambda plan: {k: v for k, v in annotations(plan).items() if k != OUTLINE_ANNOTATION}
    )
    await shop.announce()
    await shop.has(ALL)


async def test_a_deployment_follows_the_latest_run_and_its_health(shop):
    await shop.announce()
    check = {"healthCheck": ["true"], "status": "running"}
    first = await shop.run("web", "Running", **check, health="healthy")
    await shop.shows(r.DEPLOYMENTS, "web", is_available)
    second = await shop.run("web", "Running", **check, health="starting")  # the first pod has not heard of its end
    await shop.shows(r.DEPLOYMENTS, "web", is_unavailable)
    await shop.client.delete(r.PODS, first, shop.namespace, options=DeleteOptions(grace_seconds=0))
    await shop.report(second, "Running", **check, health="healthy")
    await shop.run("web", "Running", status="running", number=2)
    web = await shop.shows(r.DEPLOYMENTS, "web", lambda obj: is_available(obj) and obj["spec"]["replicas"] == 2)
    await shop.client.clock.sleep(0.3)
    assert await shop.client.get(r.DEPLOYMENTS, "web", shop.namespace) == web


def test_a_deployment_that_stays_unavailable_passes_its_deadline():
    deployment = {"metadata": {"generation": 1}, "spec": {"replicas": 1, "progressDeadlineSeconds": 600}}
    deployment["status"], seconds_left = status.deployment_status(deployment, [], 1000)
    assert seconds_left == 600
    deployment["status"], seconds_left = status.deployment_status(deployment, [], 1600)
    assert (condition(deployment, "Progressing", "False")["reason"], seconds_left) == ("ProgressDeadlineExceeded", 0)


async def test_a_job_has_the_outcome_of_the_latest_run(shop):
    await shop.announce()
    first = await shop.run("migrate", "Succeeded", status="exited")
    await shop.shows(r.JOBS, "migrate", lambda job: condition(job, "Complete", "True"))
    second = await shop.run("migrate", "Pending", status="exited")  # a new pod begins with the former run's state
    job = await shop.shows(r.JOBS, "migrate", lambda job: job["status"].get("active"))
    assert not job["status"].get("conditions")
    await shop.client.delete(r.PODS, first, shop.namespace, options=DeleteOptions(grace_seconds=0))
    await shop.report(second, "Failed", status="exited", exitCode=3)
    failed = await shop.shows(r.JOBS, "migrate", lambda job: condition(job, "Failed", "True"))
    assert meta.uid(failed) == meta.uid(job)


async def test_edits_are_refused_with_the_remedy(shop):
    await shop.announce()
    await shop.has(ALL)
    for resource, name, subresource, patch in [
        (r.DEPLOYMENTS, "web", "", {"spec": {"paused": False}}),
        (r.DEPLOYMENTS, "web", "scale", {"spec": {"replicas": 2}}),
        (r.DEPLOYMENTS, "web", "scale", {"spec": {"replicas": 0}}),
        (r.DEPLOYMENTS, "web", "", {"metadata": {"labels": {FACADE_LABEL: None}}}),
        (r.JOBS, "migrate", "", {"spec": {"managedBy": None}}),
        (r.SERVICES, "web-port-8080", "", {"spec": {"type": "LoadBalancer"}}),
    ]:
        with pytest.raises(StatusError, match=REMEDY):
            await shop.client.patch(resource, name, patch, shop.namespace, subresource=subresource)
    for resource, name in ((r.DEPLOYMENTS, "web"), (r.JOBS, "migrate"), (r.SERVICES, "web-port-8080")):
        await shop.client.patch(resource, name, {"metadata": {"annotations": {"team": "a"}}}, shop.namespace)
    own = own_deployment(shop.namespace, "other")
    own["metadata"]["labels"] = {FACADE_LABEL: "web"}
    with pytest.raises(StatusError, match="is reserved"):
        await shop.client.create(r.DEPLOYMENTS, own)


def own_deployment(namespace, name="web"):
    labels = {"app.kubernetes.io/name": name, "sextant.dev/project": "shop"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "mine"}]}}
    spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
    }


async def test_controllers_that_know_no_facades_neither_start_nor_adopt_anything(shop, monkeypatch):
    monkeypatch.setattr(deployments, "is_facade", lambda _obj: False)
    monkeypatch.setattr(controller, "_shows", lambda *_: True)
    left = own_deployment(shop.namespace) | {"kind": "ReplicaSet"}
    left["metadata"]["labels"] = left["spec"]["selector"]["matchLabels"]
    await shop.client.create(r.REPLICASETS, left)
    await shop.run("migrate", "Running", status="running")
    await shop.announce()
    await shop.shows(r.DEPLOYMENTS, "web", lambda obj: obj["status"].get("observedGeneration"))
    await shop.has(ALL)
    (replica_set,) = await shop.world.items(r.REPLICASETS, shop.namespace)
    (pod,) = await shop.world.items(r.PODS, shop.namespace)
    assert (meta.controller_of(replica_set), replica_set["spec"]["replicas"], meta.controller_of(pod)) == (
        None,
        0,
        None,
    )


async def test_a_deleted_facade_comes_back_and_takes_no_pod_along(shop, monkeypatch):
    monkeypatch.setattr(controller, "_VACANT_SECONDS", 0.2)
    await shop.announce()
    pod = await shop.run("web", "Running", status="running")
    web = await shop.shows(r.DEPLOYMENTS, "web", is_available)
    await shop.client.delete(r.DEPLOYMENTS, "web", shop.namespace, options=DeleteOptions("Foreground"))
    await shop.shows(r.DEPLOYMENTS, "web", lambda obj: meta.uid(obj) != meta.uid(web) and is_available(obj))
    assert not meta.deletion_timestamp(await shop.client.get(r.PODS, pod, shop.namespace))


async def test_a_service_that_has_lost_its_containers_has_no_facades_until_it_gets_one(shop, monkeypatch):
    monkeypatch.setattr(controller, "_PODLESS_SECONDS", 0.2)
    await shop.announce()
    await shop.run("migrate", "Succeeded", status="exited")
    pod = await shop.run("web", "Running", status="running")
    await shop.has(ALL)
    await shop.client.delete(r.PODS, pod, shop.namespace, options=DeleteOptions(grace_seconds=0))
    await shop.has({"Job/migrate"})
    await shop.run("web", "Running", status="running")
    await shop.has(ALL)


async def test_the_users_own_deployment_stays(shop):
    own = await shop.client.create(r.DEPLOYMENTS, own_deployment(shop.namespace))
    await shop.announce()
    await shop.has(ALL - {"Deployment/web"})
    assert (await shop.client.get(r.DEPLOYMENTS, "web", shop.namespace))["spec"] == own["spec"]
    assert shop.warnings == ["service web: deployment/web is another object, not its containers"]
    await shop.client.delete(r.DEPLOYMENTS, "web", shop.namespace)
    await shop.has(ALL)


def own_job(namespace):
    pod = {"containers": [{"name": "c", "image": "mine"}], "restartPolicy": "Never"}
    metadata = {"name": "migrate", "namespace": namespace}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": {"spec": pod}}}


async def create(client, obj, *, dry_run=False):
    return await client.create(FACADE_TYPES[obj["kind"]], obj, options=WriteOptions(dry_run=dry_run))


async def apply_on_server(client, obj, *, dry_run=False):
    return await client.apply(FACADE_TYPES[obj["kind"]], obj, field_manager="script", dry_run=dry_run)


async def apply_on_client(client, obj, *, dry_run=False, fields=("spec",)):
    patch = {"metadata": {"annotations": {LAST_APPLIED: json.dumps(obj)}}}
    patch |= {name: obj[name] for name in fields if name in obj}
    resource, options = FACADE_TYPES[obj["kind"]], WriteOptions(dry_run=dry_run)
    return await client.patch(
        resource, meta.name(obj), patch, meta.namespace(obj), content_type=STRATEGIC_PATCH, options=options
    )


@pytest.mark.parametrize("write", [create, apply_on_server, apply_on_client])
@pytest.mark.parametrize("own_object", [own_deployment, own_job])
async def test_the_users_own_object_replaces_a_facade(shop, write, own_object):
    await shop.announce()
    await shop.has(ALL)
    own = own_object(shop.namespace)
    address = FACADE_TYPES[own["kind"]], meta.name(own), shop.namespace
    facade = await shop.client.get(*address)
    invalid = meta.clone(own)
    invalid["spec"]["template"]["spec"]["containers"][0]["name"] = "not a name"
    with pytest.raises(StatusError, match="is invalid"):
        await write(shop.client, invalid)
    assert FACADE_LABEL not in meta.labels(await write(shop.client, own, dry_run=True))
    assert meta.uid(await shop.client.get(*address)) == meta.uid(facade)
    created = await write(shop.client, own)
    assert meta.uid(created) != meta.uid(facade)
    assert "sextant-docker" not in json.dumps(created)
    assert (LAST_APPLIED in meta.annotations(created)) == (write is apply_on_client)
    await shop.has(ALL - {f"{own['kind']}/{meta.name(own)}"})
    with pytest.raises(StatusError, match="already exists"):
        await create(shop.client, own)


@pytest.mark.parametrize("write", [apply_on_server, apply_on_client])
async def test_a_facade_stays_if_it_or_a_part_of_it_is_applied(shop, write):
    await shop.announce()
    await shop.has(ALL)
    facade = await shop.client.get(r.DEPLOYMENTS, "web", shop.namespace)
    part = own_deployment(shop.namespace)
    del part["spec"]
    for obj in (part, part | {"spec": facade["spec"]}):
        assert meta.uid(await write(shop.client, obj)) == meta.uid(facade)
    for spec in ({"replicas": 2}, facade["spec"] | {"paused": False}):
        with pytest.raises(StatusError, match=f"{REMEDY}|conflict"):
            await write(shop.client, part | {"spec": spec})
    with pytest.raises(StatusError, match="already exists"):
        await create(shop.client, part | {"spec": facade["spec"]})
    annotated_only = await apply_on_client(shop.client, own_deployment(shop.namespace), fields=())
    assert meta.uid(annotated_only) == meta.uid(facade)
    for text in ("[]", "{", None):
        patch = {"metadata": {"annotations": {LAST_APPLIED: text}}, "spec": {}}
        assert meta.uid(await shop.client.patch(r.DEPLOYMENTS, "web", patch, shop.namespace)) == meta.uid(facade)


@pytest.mark.parametrize("race", ["deleted", "made again"])
async def test_the_users_own_object_wins_a_race_with_the_controller(shop, monkeypatch, race):
    await shop.announce()
    await shop.has(ALL)
    get, remove = ObjectStorage.get, ObjectStorage.remove

    async def delete_first(objects, key):
        if key.endswith(f"/jobs/{shop.namespace}/migrate".encode()):
            monkeypatch.undo()
            await remove(objects, key, (await get(objects, key)).revision)
        return await get(objects, key)

    async def make_again(objects, key, revision):
        monkeypatch.undo()
        facade = await get(objects, key)
        removed = await remove(objects, key, revision)
        await objects.create(key, facade.value)
        return removed

    monkeypatch.setattr(ObjectStorage, *(("get", delete_first) if race == "deleted" else ("remove", make_again)))
    assert FACADE_LABEL not in meta.labels(await create(shop.client, own_job(shop.namespace)))
    assert (ObjectStorage.get, ObjectStorage.remove) == (get, remove), "the race has not happened"


async def test_concurrent_applies_replace_a_facade_once_and_all_succeed(shop):
    await shop.announce()
    await shop.has(ALL)
    own = own_deployment(shop.namespace)
    applied = await asyncio.gather(*(apply_on_server(shop.client, own) for _ in range(8)))
    assert len({meta.uid(obj) for obj in applied}) == 1
    owners = [entry for obj in applied for entry in obj["metadata"]["managedFields"] if entry["manager"] == "script"]
    assert all(entry["fieldsV1"] == owners[0]["fieldsV1"] for entry in owners)


def test_a_real_job_with_a_facades_label_is_not_replaced():
    labelled = own_job("shop")
    labelled["metadata"]["labels"] = {FACADE_LABEL: "migrate"}
    assert not gives_way(labelled, own_job("shop"))


async def test_withdrawn_services_have_no_facades_at_once(shop):
    await shop.announce()
    await shop.has(ALL)
    await services._withdraw_others(shop.session, {"migrate"})
    assert await shop.facades() == {"Job/migrate"}


async def test_dev_replaces_a_facade(shop):
    await shop.announce()
    await shop.has(ALL)
    await Deployer(shop.client, "shop", shop.namespace).apply([own_deployment(shop.namespace)], [])
    web = await shop.client.get(r.DEPLOYMENTS, "web", shop.namespace)
    assert (web["spec"].get("paused"), meta.owner_references(web), FACADE_LABEL in meta.labels(web)) == (
        None,
        [],
        False,
    )


async def test_facades_are_withheld_until_the_controller_starts_again(shop, monkeypatch):
    monkeypatch.setattr(controller, "_VACANT_SECONDS", 0)
    monkeypatch.setattr(controller, "_RETRY_SECONDS", 0.05)
    await shop.announce()
    await shop.has(ALL)
    await withhold_facades(shop.client)
    await shop.run("web", "Running", status="running")
    await shop.client.clock.sleep(0.3)
    assert not await shop.facades()
    restarted = asyncio.create_task(shop.world.manager.controllers["compose-facade-controller"].run())
    try:
        await shop.has(ALL)
    finally:
        restarted.cancel()
        await asyncio.wait([restarted])


async def test_diagnosis_and_metrics_do_not_take_facades_for_workloads(shop):
    await shop.announce()
    await shop.has(ALL)
    collector = _Reader(shop.client, shop.namespace)
    await collector.read_objects()
    snapshot = collector.snapshot()
    seen = {f"{kind}/{meta.name(obj)}" for kind in FACADE_TYPES for obj in snapshot.all(kind)}
    assert "Service/web" in seen
    assert seen.isdisjoint(ALL)
    assert exposition({r.DEPLOYMENTS: await shop.world.items(r.DEPLOYMENTS, shop.namespace)}) == ""
