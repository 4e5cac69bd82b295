"""Owners of pods behave alike, and what a change costs does not depend on the objects that it does not concern."""

import asyncio
import random

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.labels import Selector
from sextant._shared.kube.apimachinery.meta import controller_of, key_of, labels
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.cache.lister import Lister
from sextant._shared.kube.client.controller.runner import Runner
from sextant._systems.kubernetes.controllers.daemonset.planning import plan
from sextant._systems.kubernetes.controllers.expectations import Expectations
from sextant._systems.kubernetes.controllers.history import HASH_LABEL
from sextant._systems.kubernetes.controllers.selectors import SelectorIndex, selector_of

pytestmark = pytest.mark.slow

SPEC = {"containers": [{"name": "c", "image": "app:1"}]}


def owner(kind, namespace, **more):
    spec = SPEC | ({"restartPolicy": "Never"} if kind is r.JOBS else {})
    more |= {"manualSelector": True} if kind is r.JOBS else {}
    template = {"metadata": {"labels": {"app": "a"}}, "spec": spec}
    return {
        "metadata": {"name": "a", "namespace": namespace},
        "spec": {"selector": {"matchLabels": {"app": "a"}}, "template": template, **more},
    }


async def running(world, namespace, count):
    async def are_there():
        return [pod["status"]["phase"] for pod in await world.items(r.PODS, namespace)] == ["Running"] * count

    await world.until(are_there)


@pytest.mark.parametrize("kind", [r.REPLICASETS, r.DAEMONSETS, r.JOBS], ids=str)
async def test_a_stray_pod_is_adopted_and_the_surplus_deleted_with_an_event(world, kind):
    namespace = await world.namespace()
    ready = {"conditions": [{"type": "Ready", "status": "True"}]}
    await world.client.create(r.NODES, {"metadata": {"name": "node-1"}, "status": ready})
    await world.client.create(kind, owner(kind, namespace))
    await running(world, namespace, 1)
    stray = {"metadata": {"name": "stray", "namespace": namespace, "labels": {"app": "a"}}, "spec": SPEC}
    await world.client.create(r.PODS, stray)

    async def is_told():
        return any(event["reason"] == "SuccessfulDelete" for event in await world.items(r.EVENTS, namespace))

    await world.until(is_told)
    await running(world, namespace, 1)
    assert [controller_of(pod)["kind"] for pod in await world.items(r.PODS, namespace)] == [kind.kind]


async def test_suspending_a_job_is_no_failure(world):
    namespace = await world.namespace()
    await world.client.create(r.JOBS, owner(r.JOBS, namespace, backoffLimit=0, parallelism=2))
    await running(world, namespace, 2)
    await world.client.patch(r.JOBS, "a", {"spec": {"suspend": True}}, namespace)
    await running(world, namespace, 0)
    await world.client.patch(r.JOBS, "a", {"spec": {"suspend": False}}, namespace)
    await running(world, namespace, 2)
    assert not (await world.client.get(r.JOBS, "a", namespace))["status"].get("failed")


def test_creations_and_deletions_of_one_sync_are_both_awaited():
    expectations = Expectations(SystemClock())
    expectations.expect_creations("a", 1)
    expectations.expect_deletions("a", ["uid"])
    expectations.deletion_observed("a", "uid")
    assert not expectations.satisfied("a")
    expectations.creation_observed("a")
    assert expectations.satisfied("a")


@pytest.mark.parametrize(
    ("present", "created", "deleted"),
    [
        ("x/old/True y/old/True", ["x"], []),
        ("x/old/True x/new/False y/old/True", [], []),
        ("x/old/True x/new/False y/old/False", ["y"], []),
        ("x/old/True x/new/True y/old/True", ["y"], ["x/old/True"]),
        ("x/new/True x/new/False y/new/True", [], ["x/new/False"]),
    ],
)
def test_a_surging_daemon_set_keeps_the_old_pod_until_the_new_one_serves(present, created, deleted):
    def pod(name):
        node, revision, ready = name.split("/")
        return {
            "metadata": {"name": name, "labels": {HASH_LABEL: revision}, "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"nodeName": node},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        }

    daemon_set = owner(r.DAEMONSETS, "n", updateStrategy={"rollingUpdate": {"maxSurge": "10%", "maxUnavailable": 0}})
    nodes = [{"metadata": {"name": name}} for name in "xy"]
    step = plan(daemon_set, nodes, [pod(name) for name in present.split()], "new", 0)
    assert (step.create, [one["metadata"]["name"] for one in step.delete]) == (created, deleted)


def test_indexed_selection_finds_what_a_scan_finds():
    dice = random.Random(1)
    pods, budgets = Indexer(), Indexer()
    index = SelectorIndex(budgets)

    def some_labels():
        return {key: dice.choice(["", "1", "2"]) for key in dice.sample("abc", dice.randrange(4))}

    for _ in range(300):
        metadata = {"name": str(dice.randrange(20)), "namespace": dice.choice("mn")}
        expression = {"key": dice.choice("abc"), "operator": dice.choice(["In", "NotIn"]), "values": ["1", "2"]}
        selector = {"matchLabels": some_labels(), "matchExpressions": [expression] * dice.randrange(2)}
        spec = {"selector": dice.choice([None, {}, selector, selector, selector])}
        pods.put(pod := {"metadata": {**metadata, "labels": some_labels()}})
        budgets.put(budget := {"kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec})
        namespace, wanted = metadata["namespace"], selector_of(budget)
        selecting = [one for one in Lister(budgets).list(namespace) if selector_of(one).matches(labels(pod))]
        selected = [one for one in Lister(pods).list(namespace) if wanted.matches(labels(one))]
        assert sorted(index.keys_selecting(pod)) == sorted(map(key_of, selecting))
        assert sorted(map(key_of, Lister(pods).list(namespace, wanted))) == sorted(map(key_of, selected))


def test_selection_looks_at_no_bystander(monkeypatch):
    store, asked = Indexer(), []
    for number in range(1000):
        pairs = {"part-of": "shop", "app": str(number)}
        metadata = {"name": str(number), "namespace": "n", "labels": pairs}
        store.put({"kind": "Service", "metadata": metadata, "spec": {"selector": pairs}})
    monkeypatch.setattr(Selector, "matches", lambda _self, found: asked.append(found) is None)
    one = store.get("n/7")
    assert list(SelectorIndex(store).keys_selecting(one)) == ["n/7"]
    assert Lister(store).list("n", selector_of(one)) == [one]
    assert len(asked) == 2


async def test_changes_of_a_large_key_are_batched_and_not_lost():
    clock, times = SystemClock(), asyncio.Queue()

    async def reconcile(key):
        times.put_nowait(clock.monotonic())
        runner.pace(key, 200)
        runner.enqueue(key)

    runner = Runner("large", reconcile, clock)
    runner.enqueue("a")
    async with asyncio.TaskGroup() as group:
        task = group.create_task(runner.run())
        first, second = await times.get(), await times.get()
        task.cancel()
    assert second - first >= 0.1


async def test_a_namespace_of_several_pages_is_emptied(world, monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.controllers.namespaces.controller.PAGE", 3)
    namespace = await world.namespace()
    for number in range(10):
        await world.client.create(r.SECRETS, {"metadata": {"name": f"s{number}"}}, namespace)
    await world.client.delete(r.NAMESPACES, namespace)

    async def is_gone():
        return await world.get(r.NAMESPACES, namespace) is None

    await world.until(is_gone, 60)
    assert await world.items(r.SECRETS, namespace) == []


async def test_a_request_in_the_servers_process_gives_others_a_turn(world):
    others = []
    asyncio.get_running_loop().call_soon(others.append, "ran")
    await world.client.call("GET", "/version")
    assert others == ["ran"]
