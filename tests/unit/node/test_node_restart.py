"""Restarts of the agent at every step of a pod's life: the result is that of a run without them."""

import asyncio
from typing import Any

import pytest

from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.resources import NODES

pytestmark = pytest.mark.ci

World = Any

CHANGING = {"RunPodSandbox", "CreateContainer", "StartContainer", "PullImage", "StopContainer"}
ENDING = {"StopContainer", "StopPodSandbox", "RemovePodSandbox"}


class KillAfter:
    """Stops the agent's ``count``-th call of certain methods: carried out, but never answered."""

    def __init__(self, methods: set[str], count: int) -> None:
        self.reached = asyncio.Event()
        self.seen = 0
        self._methods = methods
        self._count = count

    async def __call__(self, method: str) -> None:
        if method not in self._methods or self.reached.is_set():
            return
        self.seen += 1
        if self.seen == self._count:
            self.reached.set()
            await asyncio.Event().wait()


def whole_pod(world: World) -> dict[str, Any]:
    inits = [world.container("setup"), world.container("side", restartPolicy="Always")]
    return dict(world.pod_of("web", initContainers=inits))


def result(world: World, status: dict[str, Any]) -> dict[str, Any]:
    """What must not depend on kills: what ran how often, and what the API says of it."""
    runs = sorted((one.name, one.config["metadata"]["attempt"], one.state) for one in world.runtime.containers.values())
    every = [*status["initContainerStatuses"], *status["containerStatuses"]]
    said = [
        (one["name"], one["restartCount"], one["ready"], sorted(one["state"]), sorted(one["lastState"]))
        for one in every
    ]
    return {"runs": runs, "statuses": said, "phase": status["phase"], "sandboxes": len(world.runtime.sandboxes)}


async def until_restarted(world: World) -> dict[str, Any]:
    """The main container crashes once and is then ready."""

    async def is_so() -> bool:
        status = await world.status("web")
        counts = [one["restartCount"] for one in status.get("containerStatuses") or ()]
        return counts == [1] and world.condition(status, "Ready") == "True"

    await world.until(is_so)
    return dict(await world.status("web"))


@pytest.mark.parametrize("step", range(10))
@pytest.mark.long(but_every=4)
async def test_killed_at_a_step_of_the_start(world: World, step: int) -> None:
    world.runtime.outcomes = {"setup": [0], "main": [1]}
    killer = world.runtime.after = KillAfter(CHANGING, step)
    await world.start()
    await world.create(whole_pod(world))
    if step:
        await world.until(killer.reached.is_set)
        await world.kill()
        await world.pass_time(1)
        await world.start()
    status = await until_restarted(world)
    expected = {
        "runs": [
            ("main", 0, "CONTAINER_EXITED"),
            ("main", 1, "CONTAINER_RUNNING"),
            ("setup", 0, "CONTAINER_EXITED"),
            ("side", 0, "CONTAINER_RUNNING"),
        ],
        "statuses": [
            ("setup", 0, True, ["terminated"], []),
            ("side", 0, True, ["running"], []),
            ("main", 1, True, ["running"], ["terminated"]),
        ],
        "phase": "Running",
        "sandboxes": 1,
    }
    assert result(world, status) == expected


@pytest.mark.parametrize("step", range(5))
@pytest.mark.long(but_every=3)
async def test_killed_at_a_step_of_the_end(world: World, step: int) -> None:
    world.runtime.outcomes = {"setup": [0]}
    await world.start()
    await world.create(whole_pod(world))
    await world.until_ready("web")
    killer = world.runtime.after = KillAfter(ENDING, step)
    await world.delete("web")
    if step:
        await world.until(killer.reached.is_set)
        assert await world.exists("web")
        await world.kill()
        await world.start()
    await world.until_gone("web")
    assert not world.runtime.sandboxes
    assert not world.runtime.containers
    assert not list((world.directory / "pods").glob("*"))


async def test_a_running_pod_is_not_touched(world: World) -> None:
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 5, "initialDelaySeconds": 3}
    await world.start()
    await world.create(world.pod_of("web", world.container("main", readinessProbe=probe)))
    before = await world.until_ready("web")
    watch = await world.client.watch(r.PODS, "default")
    await world.kill()
    changing = [one for one in world.runtime.calls if one in CHANGING]
    await world.start()
    await world.pass_time(20)
    await watch.close()
    assert [one for one in world.runtime.calls if one in CHANGING] == changing
    after = await world.status("web")
    assert after == before, "nothing moves, readiness neither"
    assert world.runtime.calls.count("ExecSync") > 2, "probes go on"


async def test_a_pod_that_ended_stays_ended(world: World) -> None:
    world.runtime.outcomes = {"main": [0]}
    await world.start()
    await world.create(world.pod_of("job", restartPolicy="OnFailure"))
    before = await world.until_phase("job", "Succeeded")
    await world.kill()
    await world.start()
    await world.pass_time(5)
    assert await world.status("job") == before
    await world.kill()
    world.runtime.sandboxes.clear()
    world.runtime.containers.clear()
    await world.start()
    await world.pass_time(5)
    assert await world.status("job") == before, "even when the runtime has forgotten it"
    assert not world.runtime.sandboxes


async def test_what_the_runtime_has_lost_is_made_anew(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    await world.kill()
    world.runtime.sandboxes.clear()
    world.runtime.containers.clear()
    await world.start()

    async def is_back() -> bool:
        status = await world.status("web")
        counts = [one["restartCount"] for one in status["containerStatuses"]]
        return counts == [1] and world.condition(status, "Ready") == "True"

    await world.until(is_back)
    last = (await world.status("web"))["containerStatuses"][0]["lastState"]["terminated"]
    assert (last["reason"], last["exitCode"]) == ("ContainerStatusUnknown", 137)


async def test_a_pod_deleted_meanwhile_is_ended_at_the_next_start(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("gone"))
    await world.create(world.pod_of("ending", world.container("other")))
    await world.until_ready("gone")
    await world.until_ready("ending")
    await world.kill()
    await world.delete("gone", grace=0)
    await world.delete("ending")
    await world.create(world.pod_of("gone", world.container("next")))
    await world.start()
    await world.until_gone("ending")
    await world.until_ready("gone")
    await world.until(lambda: [one.name for one in world.runtime.containers.values()] == ["next"], 60)
    assert len(list((world.directory / "pods").glob("*"))) == 1


async def test_a_crash_loop_goes_on_where_it_was(world: World) -> None:
    world.runtime.outcomes = {"main": [1] * 20}
    await world.start()
    await world.create(world.pod_of("crash"))

    async def is_third() -> bool:
        return [one["restartCount"] for one in (await world.status("crash"))["containerStatuses"]] == [3]

    await world.until_waiting("crash", "CrashLoopBackOff")
    await world.until(is_third)
    await world.kill()
    await world.start()
    waiting = await world.until_waiting("crash", "CrashLoopBackOff")
    assert waiting["message"].startswith("back-off 40s restarting failed container=main")


async def test_without_the_api_server_containers_are_restarted_all_the_same(world: World) -> None:
    env = [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "a"}}}]
    settings = {"metadata": {"name": "settings", "namespace": "default"}, "data": {"a": "1"}}
    await world.client.create(r.CONFIGMAPS, settings)
    await world.start()
    await world.create(world.pod_of("web", world.container("main", env=env)))
    await world.until_ready("web")
    world.take_api_away()
    world.runtime.exit(world.running("main"), 1)
    await world.until(lambda: world.running("main"))
    assert {one["key"]: one["value"] for one in world.running("main").config["envs"]}["A"] == "1"
    world.bring_api_back()

    async def is_told() -> bool:
        return [one["restartCount"] for one in (await world.status("web"))["containerStatuses"]] == [1]

    await world.until(is_told)


async def test_a_node_that_was_given_up_reports_again(world):
    async def is_ready():
        return world.condition((await world.client.get(NODES, "node-1"))["status"], "Ready") == "True"

    await world.start()
    await world.pass_time(15)
    unknown = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    await world.client.patch(NODES, "node-1", unknown, subresource="status")
    await world.until(is_ready, 200)


@pytest.mark.long
async def test_a_crash_loop_leaves_nothing_of_its_earlier_runs(world: World) -> None:
    world.runtime.outcomes = {"main": [1] * 20}
    await world.start()
    uid = (await world.create(world.pod_of("crash")))["metadata"]["uid"]

    async def is_fifth() -> bool:
        return [one["restartCount"] for one in (await world.status("crash")).get("containerStatuses", ())] == [5]

    await world.until(is_fifth)
    worker = world.agent._workers[uid]
    assert 1 <= len(list(world.directory.rglob("*.termination"))) <= 3
    assert max(len(worker._messages._known), len(worker._told_backoffs)) <= 3


@pytest.mark.parametrize("outcomes", [{"first": [0]}, {"first": [0], "second": [0]}])
async def test_a_completed_init_container_that_was_removed_stays_completed(world: World, outcomes: Any) -> None:
    world.runtime.outcomes = {name: list(codes) for name, codes in outcomes.items()}
    await world.start()
    await world.create(world.pod_of("web", initContainers=[world.container("first"), world.container("second")]))
    await world.until(lambda: world.running("main" if "second" in outcomes else "second"))
    await world.kill()
    del world.runtime.containers[world.runtime.named("first")[0].id]
    await world.start()
    await world.pass_time(5)
    first, _ = (await world.status("web"))["initContainerStatuses"]
    assert (first["state"]["terminated"]["exitCode"], first["restartCount"]) == (0, 0)
    assert not world.runtime.named("first")
