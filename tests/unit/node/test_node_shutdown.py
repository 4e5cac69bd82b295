"""A machine that stops ends its pods as if they were deleted, and the next start goes on from there."""

import asyncio
from typing import Any

import pytest

from sextant._shared.wire.http.client import HttpClient
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.shutdown import end_pods
from sextant._tools.testkit.fake_cri import CallError

pytestmark = pytest.mark.slow

World = Any


async def shut_down(world: World, **options: Any) -> None:
    """What ``down`` does, without agent and API server."""
    transport = HttpClient(f"unix://{world.runtime.socket}")
    ending = asyncio.ensure_future(end_pods(CRIClient(transport), world.clock, **options))
    try:
        await world.until(ending.done)
        await ending
    finally:
        await transport.close()


async def test_hooks_signals_and_their_order(world: World) -> None:
    said: list[tuple[str, list[str]]] = []

    async def command(name: str, words: list[str]) -> tuple[str, int]:
        said.append((name, words))
        return "no", 1

    world.runtime.commands = command
    world.runtime.outcomes = {"setup": [0]}
    hook = {"preStop": {"exec": {"command": ["save"]}}}
    inits = [world.container("setup"), world.container("side", restartPolicy="Always")]
    pod = world.pod_of("web", world.container("main", lifecycle=hook), initContainers=inits)
    await world.start()
    await world.create(pod)
    await world.until_ready("web")
    await world.kill()
    told: list[str] = []
    await shut_down(world, tell=told.append)
    assert said == [("main", ["save"])]
    assert told == ["pod default/web: FailedPreStopHook: PreStopHook failed: command exited with 1: no"]
    ends = {one.name: (one.exit_code, one.finished) for one in world.runtime.containers.values()}
    assert ends["main"][0] == ends["side"][0] == 143
    assert ends["main"][1] <= ends["side"][1]
    assert {box.state for box in world.runtime.sandboxes.values()} == {"SANDBOX_NOTREADY"}


async def test_each_pod_has_its_own_grace_period_up_to_a_bound(world: World) -> None:
    world.runtime.stop_seconds = {"quick": 5, "slow": 50, "endless": 5000}
    await world.start()
    for name, grace in (("quick", 10), ("slow", 20), ("endless", 9000)):
        await world.create(world.pod_of(name, world.container(name), terminationGracePeriodSeconds=grace))
        await world.until_ready(name)
    await world.kill()
    before = world.clock.now()
    await shut_down(world, longest=60)
    codes = {one.name: one.exit_code for one in world.runtime.containers.values()}
    seconds = {one.name: one.finished / 1e9 - before for one in world.runtime.containers.values()}
    assert codes == {"quick": 143, "slow": 137, "endless": 137}
    assert seconds == pytest.approx({"quick": 5, "slow": 20, "endless": 60}, abs=2.5)


async def test_what_has_ended_is_not_run_again_after_the_next_start(world: World) -> None:
    world.runtime.outcomes = {"done": [0]}
    await world.start()
    await world.create(world.pod_of("never", restartPolicy="Never"))
    await world.create(world.pod_of("done", world.container("done"), restartPolicy="OnFailure"))
    await world.create(world.pod_of("always", world.container("always")))
    await world.until_ready("never")
    await world.until_ready("always")
    await world.until_phase("done", "Succeeded")
    await world.kill()
    await shut_down(world)
    await world.start()
    await world.until_phase("never", "Failed")
    await world.until(lambda: len(world.runtime.named("always")) == 2)
    assert [len(world.runtime.named(name)) for name in ("main", "done")] == [1, 1]


async def test_a_never_pod_is_not_run_again_when_the_runtime_has_forgotten_it(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("never", restartPolicy="Never"))
    await world.create(world.pod_of("always", world.container("always")))
    await world.until_ready("never")
    await world.until_ready("always")
    await world.kill()
    world.runtime.sandboxes.clear()
    world.runtime.containers.clear()
    await world.start()
    status = await world.until_phase("never", "Failed")
    assert status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 137
    await world.until(lambda: world.runtime.named("always"))
    assert not world.runtime.named("main")


async def test_a_pod_that_cannot_be_stopped_does_not_spare_the_others(world: World) -> None:
    await world.start()
    for name in "abc":
        await world.create(world.pod_of(name, world.container(name)))
        await world.until_ready(name)
    await world.kill()
    world.runtime.stop_seconds = dict.fromkeys("abc", 5)
    world.runtime.failures["StopContainer"] = [CallError("INTERNAL", "did not end 10 s after SIGKILL")]
    told: list[str] = []
    with pytest.raises(CRIError, match="did not end"):
        await shut_down(world, tell=told.append)
    assert sorted(box.state for box in world.runtime.sandboxes.values()) == ["SANDBOX_NOTREADY"] * 2 + ["SANDBOX_READY"]
    assert [line.partition(": ")[2] for line in told] == ["FailedKillPod: did not end 10 s after SIGKILL"]
