"""Daemon sets and quotas count only what changed, and arrive where a count of everything would."""

import random

import pytest

from sextant._shared.kube.apimachinery.meta import controller_of, labels, name
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.kinds.usage import counted_kind
from sextant._systems.kubernetes.controllers import quotas
from sextant._systems.kubernetes.controllers.daemonset import controller, planning
from tests.support.effort import scaled

pytestmark = pytest.mark.slow

SEEDS = range(scaled(2))
NAMESPACE = "default"


def template(image="i", memory="1Mi"):
    container = {"name": "c", "image": image, "resources": {"requests": {"memory": memory}}}
    spec = {"containers": [container], "nodeSelector": {"wanted": "yes"}, "tolerations": [{"operator": "Exists"}]}
    return {"metadata": {"labels": {"app": "d"}}, "spec": spec}


async def add_set(world, kind=r.DAEMONSETS, **spec):
    spec = {"selector": {"matchLabels": {"app": "d"}}, "template": template(), **spec}
    return await world.client.create(kind, {"metadata": {"name": "d"}, "spec": spec}, NAMESPACE)


async def add_node(world, node):
    await world.client.create(r.NODES, {"metadata": {"name": node, "labels": {"wanted": "yes"}}})


async def begin(world, nodes, **spec):
    quota = {"metadata": {"name": "q"}, "spec": {"hard": {"pods": "999", "memory": "1Gi"}}}
    await world.client.create(r.RESOURCEQUOTAS, quota, NAMESPACE)
    for number in range(nodes):
        await add_node(world, f"n{number}")
    await add_set(world, **spec)
    await world.until(lambda: is_settled(world))


async def is_settled(world):
    """Each wanted node has one pod of the present template, and both statuses say so."""
    wanted = sorted(name(node) for node in await world.items(r.NODES) if labels(node)["wanted"] == "yes")
    daemon_set, pods = await world.get(r.DAEMONSETS, "d", NAMESPACE), await world.items(r.PODS, NAMESPACE)
    image = daemon_set["spec"]["template"]["spec"]["containers"][0]["image"]
    daemons = [pod["spec"] for pod in pods if controller_of(pod) or labels(pod)["app"] == "d"]
    fields = ("desiredNumberScheduled", "currentNumberScheduled", "updatedNumberScheduled", "numberAvailable")
    used = (await world.get(r.RESOURCEQUOTAS, "q", NAMESPACE))["status"].get("used")
    return (
        sorted(spec.get("nodeName", "") for spec in daemons) == wanted
        and all(spec["containers"][0]["image"] == image for spec in daemons)
        and all(daemon_set["status"].get(field, 0) == len(wanted) for field in fields)
        and not daemon_set["status"]["numberMisscheduled"]
        and used == {"pods": str(len(pods)), "memory": f"{len(pods)}Mi" if pods else "0"}
    )


async def change_something(world, chance, number):
    client, nodes, pods = world.client, await world.items(r.NODES), await world.items(r.PODS, NAMESPACE)
    node, pod = (name(chance.choice(some)) if some else "none" for some in (nodes, pods))
    changes = [
        lambda: add_node(world, f"new{number}"),
        lambda: client.delete(r.NODES, node),
        lambda: client.patch(r.NODES, node, {"metadata": {"labels": {"wanted": chance.choice(["yes", "no"])}}}),
        lambda: client.delete(r.PODS, pod, NAMESPACE),
        lambda: client.patch(r.PODS, pod, {"metadata": {"labels": {"app": chance.choice("dx")}}}, NAMESPACE),
        lambda: client.patch(r.PODS, pod, {"metadata": {"ownerReferences": None}}, NAMESPACE),
        lambda: client.patch(r.DAEMONSETS, "d", {"spec": {"template": template(chance.choice("ij"))}}, NAMESPACE),
    ]
    try:
        await chance.choice(changes)()
    except StatusError as error:
        if error.code != 404:
            raise


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.long(but_every=2)
async def test_any_changes_end_in_one_daemon_a_node_and_true_counts(world, seed):
    chance, surge = random.Random(seed), seed % 2
    await begin(world, 5, updateStrategy={"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}})
    for number in range(30):
        await change_something(world, chance, number)
        if number % 5 == 4:
            await world.until(lambda: is_settled(world))


@pytest.mark.long
async def test_a_further_node_costs_no_look_at_the_others(world, monkeypatch):
    await begin(world, 20, minReadySeconds=2)
    nodes, pods, placement, usage_of = set(), set(), planning.placement, quotas.usage_of
    monkeypatch.setattr(planning, "placement", lambda one, node: nodes.add(name(node)) or placement(one, node))
    monkeypatch.setattr(quotas, "usage_of", lambda *what: pods.add(name(what[2])) or usage_of(*what))
    await add_node(world, "further")
    await world.until(lambda: is_settled(world))
    assert "further" in nodes
    assert len(nodes) < 10
    assert 0 < len(pods) < 10


@pytest.mark.parametrize("kind", [r.DAEMONSETS, r.STATEFULSETS], ids=str)
async def test_a_successor_takes_over_the_revisions(world, kind):
    async def history_is(owner, *numbers):
        found = await world.items(r.CONTROLLERREVISIONS, NAMESPACE)
        owners = {(controller_of(one) or {}).get("uid") for one in found}
        return owners == {owner["metadata"]["uid"]} and sorted(one["revision"] for one in found) == [*numbers]

    await add_node(world, "node-1")
    left = {
        "metadata": {"name": "d-old", "labels": {"app": "d"}},
        "revision": 7,
        "data": {"spec": {"template": template("old")}},
    }
    await world.client.create(r.CONTROLLERREVISIONS, left, NAMESPACE)
    successor = await add_set(world, kind)
    await world.until(lambda: history_is(successor, 7, 8))


def test_the_status_from_a_count_of_all_nodes():
    def pod(node, revision):
        return {"metadata": {"labels": {"controller-revision-hash": revision}}, "spec": {"nodeName": node}}

    daemon_set = {"metadata": {"generation": 4}, "spec": {"template": template()}}
    nodes = [{"metadata": {"name": one, "labels": {"wanted": "no" if one == "d" else "yes"}}} for one in "abcd"]
    assert planning.next_status(daemon_set, nodes, [pod("a", "new"), pod("b", "old"), pod("d", "new")], "new", 0) == {
        "desiredNumberScheduled": 3,
        "currentNumberScheduled": 2,
        "updatedNumberScheduled": 1,
        "numberMisscheduled": 1,
        "numberReady": 0,
        "numberUnavailable": 3,
        "observedGeneration": 4,
    }


async def test_a_terminating_pod_is_not_recounted_for_each_change_of_another(world, monkeypatch):
    async def uses(pods):
        return (await world.get(r.RESOURCEQUOTAS, "q", NAMESPACE))["status"].get("used") == {"pods": pods}

    async def leave_alone(_pod):
        pass

    monkeypatch.setattr(world.kubelet, "_sync", leave_alone)
    for pod, grace_seconds in (("slow", 600), ("quick", 1)):
        spec = template()["spec"] | {"nodeName": "n", "terminationGracePeriodSeconds": grace_seconds}
        await world.client.create(r.PODS, {"metadata": {"name": pod}, "spec": spec}, NAMESPACE)
    await world.client.delete(r.PODS, "slow", NAMESPACE)
    await world.client.create(r.RESOURCEQUOTAS, {"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}}, NAMESPACE)
    await world.until(lambda: uses("2"))
    counted, usage_of = [], quotas.usage_of
    monkeypatch.setattr(quotas, "usage_of", lambda *what: counted.append(name(what[2])) or usage_of(*what))
    await world.client.delete(r.PODS, "quick", NAMESPACE)
    await world.until(lambda: uses("1"))  # when its grace period is over
    assert counted.count("slow") <= 1  # its own deletion may have been seen late


def test_a_quota_counts_the_claims_of_a_class():
    assert counted_kind("gold.storageclass.storage.k8s.io/persistentvolumeclaims") == ("", "persistentvolumeclaims")


@pytest.mark.parametrize("field", ["maxUnavailable", "maxSurge"])
@pytest.mark.long(but_every=2)
async def test_a_rolling_update_visits_few_nodes_and_takes_its_percentage_of_all(world, monkeypatch, field):
    await begin(world, 30, updateStrategy={"rollingUpdate": {"maxUnavailable": 0, field: "10%"}})
    steps = []

    def plan(daemon_set, nodes, owned, digest, now, *, desired):
        step = planning.plan(daemon_set, nodes, owned, digest, now, desired=desired)
        if any(registration._queue for registration in caches[0].runner._registrations):
            return step  # the caches hold a change whose event has not yet marked its node
        every = sorted(caches[0]._nodes.list(), key=name)
        steps.append((len(nodes), step, planning.plan(daemon_set, every, caches[0]._pods.list(), digest, now)))
        return step

    caches, tally = [], controller.DaemonSetController._tally
    monkeypatch.setattr(controller.DaemonSetController, "_tally", lambda *what: caches.append(what[0]) or tally(*what))
    monkeypatch.setattr(controller, "plan", plan)
    await world.client.patch(r.DAEMONSETS, "d", {"spec": {"template": template("j")}}, NAMESPACE)
    await world.until(lambda: is_settled(world))
    assert any(step.create for _, step, _ in steps)
    assert any(step.delete for _, step, _ in steps)
    assert [step for _, step, _ in steps] == [from_all_nodes for *_, from_all_nodes in steps]
    assert max(visited for visited, *_ in steps[len(steps) // 2 :]) < 20


async def test_a_quota_follows_the_class_and_the_size_in_a_claims_status(world):
    async def uses(size):
        used = (await world.get(r.RESOURCEQUOTAS, "q", NAMESPACE))["status"].get("used")
        return used == {"requests.storage": size, "count/serviceaccounts": "0"}

    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await world.client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": spec}, NAMESPACE)
    spec = {"hard": {"requests.storage": "9Gi", "count/serviceaccounts": "9"}, "scopes": ["VolumeAttributesClass"]}
    await world.client.create(r.RESOURCEQUOTAS, {"metadata": {"name": "q"}, "spec": spec}, NAMESPACE)
    await world.until(lambda: uses("0"))
    for status, size in [
        ({"currentVolumeAttributesClassName": "gold"}, "1Gi"),
        ({"allocatedResources": {"storage": "2Gi"}}, "2Gi"),
    ]:
        await world.client.patch(r.PERSISTENTVOLUMECLAIMS, "c", {"status": status}, NAMESPACE, subresource="status")
        await world.until(lambda size=size: uses(size))
