"""Which pod gets the kept files of one that has ended, and when the node gives them up."""

import pytest

from sextant._shared.cri.annotations import KEPT_LAYER
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.kinds.docker_annotations import (
    FILES_LINEAGE,
    FILES_LINGER,
    FILES_OF,
    FILL_VOLUMES,
    KEEP_FILES,
    STOPPED,
)
from sextant._systems.kubernetes.node.lifecycle import kept_files
from sextant._systems.kubernetes.node.lifecycle.kept_files import UNWANTED_SWEEPS
from sextant._systems.kubernetes.node.lifecycle.worker import PodWorker
from sextant._systems.kubernetes.node.volumes.layout import EMPTY_DIR

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
async def node(world, monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.node.agent._RUNTIME_WITH_KEPT_LAYERS", "fake")
    await world.start()


async def create(world, name, marks=None, owner="set", **spec):
    main = world.container("main", volumeMounts=[{"name": "v", "mountPath": "/v"}])
    pod = world.pod_of(name, main, volumes=[{"name": "v", "emptyDir": {}}], **spec)
    controller = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": True}
    annotations = {KEEP_FILES: "main", FILL_VOLUMES: "v"} | (marks or {})
    pod["metadata"] |= {"annotations": annotations, "ownerReferences": [controller]}
    return (await world.create(pod))["metadata"]["uid"]


def runs(world, uid):
    return [run for run in world.runtime.named("main") if run.config["labels"]["io.kubernetes.pod.uid"] == uid]


async def layer(world, uid):
    (run,) = await world.until(lambda: [run for run in runs(world, uid) if run.started])
    return run.config["annotations"][KEPT_LAYER]


def file_in_volume(world, uid):
    return world.directory / "pods" / uid / "volumes" / EMPTY_DIR / "v" / "rows"


async def end(world, name, uid, how):
    if how in ("pressure", "limit"):
        world.agent._workers[uid].evict(how, is_disruption=how == "pressure")
        await world.until_phase(name, "Failed")
    elif how == "drain":
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        await world.client.call("POST", PODS.path("default", name, "eviction"), body=eviction)
    else:
        await world.delete(name, 0 if how == "force" else None)


async def sweep(world):
    for _ in range(UNWANTED_SWEEPS):
        await world.agent._kept_files.sweep()


@pytest.mark.long(but_every=12)
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("how", "marks", "inherits"),
    [
        ("pressure", {}, True),
        ("drain", {}, True),
        ("delete", {FILES_LINGER: "true"}, True),
        ("delete", {}, False),
        ("force", {FILES_LINGER: "true"}, True),
        ("limit", {}, False),
    ],
)
async def test_a_successor_has_the_files_unless_they_were_given_up(world, how, marks, inherits, restarts):
    first = await create(world, "first", marks)
    kept = await layer(world, first)
    file_in_volume(world, first).touch()
    worker = world.agent._workers[first]
    await end(world, "first", first, how)
    if restarts:
        await world.until(worker.released.is_set)
        await world.kill()
        await world.start()
    assert await layer(world, await create(world, "stranger", marks, owner="other")) != kept
    second = await create(world, "second", marks)
    assert (await layer(world, second) == kept) == inherits
    assert file_in_volume(world, second).exists() == inherits
    await world.until(worker.released.is_set)
    assert bool(runs(world, first)) == inherits
    assert await layer(world, await create(world, "reader", {FILES_OF: second})) == await layer(world, second)


@pytest.mark.long
async def test_a_successor_waits_for_the_last_write_and_cannot_lose_its_files_to_a_late_discard(world):
    first = await create(world, "first")
    kept = await layer(world, first)
    world.runtime.stop_seconds["main"] = 10
    await end(world, "first", first, "drain")
    second = await create(world, "second")
    assert await layer(world, second) == kept
    assert 0 < runs(world, first)[0].finished <= runs(world, second)[0].created
    for uid in (first, second):
        await world.agent._kept_files.discard("default", uid)
    await sweep(world)
    assert not runs(world, first)
    (holder,) = await world.agent._kept_files.holders("default")
    assert holder["pod"]["metadata"]["uid"] == second


@pytest.mark.long
async def test_each_replica_of_a_job_has_the_files_of_one_in_the_last_run(world):
    world.runtime.outcomes = {"main": [0] * 4}
    layers = {"old": set(), "new": set()}
    for job, seen in layers.items():
        for name in (f"{job}-1", f"{job}-2"):
            uid = await create(world, name, {FILES_LINEAGE: "job"}, owner=job, restartPolicy="Never")
            seen.add(await layer(world, uid))
            await world.until_phase(name, "Succeeded")
            await world.agent._workers[uid].reclaim()
            assert runs(world, uid)
    assert layers["old"] == layers["new"]
    assert len(layers["new"]) == 2


@pytest.mark.long(but_every=2)
@pytest.mark.parametrize("lingers", ["", "true"])
async def test_files_stay_while_a_successor_is_pending_or_they_are_to_be_collected(world, lingers):
    first = await create(world, "first", {FILES_LINGER: lingers})
    await layer(world, first)
    await create(world, "pending", nodeName="")
    await end(world, "first", first, "drain")
    await world.until(lambda: first not in world.agent._workers)
    await sweep(world)
    assert runs(world, first)
    await world.delete("pending")
    await sweep(world)
    assert bool(runs(world, first)) == bool(lingers)
    await world.agent._kept_files.discard("default", first)
    assert not runs(world, first)
    assert not list((world.directory / "kept-files").iterdir())


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_files_over_their_limit_all_stay_and_hold_back_the_next_pod(world, monkeypatch, restarts):
    monkeypatch.setattr(kept_files, "MAX_OVER_LIMIT", 1)
    uids = {name: await create(world, name, {FILES_LINGER: "true"}) for name in ("first", "second")}
    layers = {uid: await layer(world, uid) for uid in uids.values()}
    for name, uid in uids.items():
        worker = world.agent._workers[uid]
        await end(world, name, uid, "limit")
        await world.until(worker.released.is_set)
    if restarts:
        await world.kill()
        await world.start()
    await sweep(world)
    assert [holder["isOverLimit"] for holder in await world.agent._kept_files.holders("default")] == [True, True]
    warnings = []
    monkeypatch.setattr(PodWorker, "_warn", lambda _worker, _reason, message: warnings.append(message))
    third = await create(world, "third", {FILES_LINGER: "true"})
    await world.until(lambda: any("2 earlier pods were evicted" in message for message in warnings))
    for uid, kept in layers.items():
        assert await layer(world, await create(world, f"reader-{uid}", {FILES_OF: uid})) == kept
        assert not runs(world, third)
        await world.agent._kept_files.discard("default", uid)
    assert await layer(world, third) not in layers.values()


@pytest.mark.long
async def test_a_stopped_service_is_not_evicted(world):
    uid = await create(world, "web")
    await world.until_ready("web")
    assert world.agent._workers[uid].is_evictable
    await world.client.patch(PODS, "web", {"metadata": {"annotations": {STOPPED: "1"}}}, "default")
    await world.until(lambda: not world.agent._workers[uid].is_evictable)
