"""The pure plan of a pod: tables for the rules, properties for the invariants."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._systems.kubernetes.node.pod.actions import (
    NO_PROBES,
    PodActions,
    Probes,
    backoff_seconds,
    compute,
    has_ended,
)
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State

BOX = Sandbox("s0", 0, is_ready=True)


def pod(
    *names: str, init: tuple[str, ...] = (), sidecars: tuple[str, ...] = (), policy: str = "Always"
) -> dict[str, Any]:
    inits = [{"name": name, **({"restartPolicy": "Always"} if name in sidecars else {})} for name in init]
    return {
        "metadata": {"name": "p"},
        "spec": {"containers": [{"name": n} for n in names], "initContainers": inits, "restartPolicy": policy},
    }


def run(name: str, state: State = State.RUNNING, code: int = 0, attempt: int = 0, **more: Any) -> Container:
    return Container(f"{name}-{attempt}", name, attempt, state, more.pop("sandbox_id", "s0"), exit_code=code, **more)


def seen(*runs: Container, sandbox: Sandbox | None = BOX) -> RuntimePodStatus:
    by_name: dict[str, tuple[Container, ...]] = {}
    for one in sorted(runs, key=lambda entry: -entry.attempt):
        by_name[one.name] = (*by_name.get(one.name, ()), one)
    return RuntimePodStatus((sandbox,) if sandbox else (), by_name)


def names(plan: PodActions) -> list[tuple[str, int]]:
    return [(start.name, start.attempt) for start in plan.start]


def test_a_new_pod_gets_a_sandbox_and_its_containers() -> None:
    plan = compute(pod("a", "b"), RuntimePodStatus(), NO_PROBES, 0)
    assert plan.create_sandbox
    assert names(plan) == [("a", 0), ("b", 0)]


def test_init_containers_run_one_after_another() -> None:
    wanted = pod("a", init=("i", "j"))
    assert names(compute(wanted, RuntimePodStatus(), NO_PROBES, 0)) == [("i", 0)]
    assert compute(wanted, seen(run("i")), NO_PROBES, 0).is_idle
    assert names(compute(wanted, seen(run("i", State.EXITED)), NO_PROBES, 0)) == [("j", 0)]
    done = seen(run("i", State.EXITED), run("j", State.EXITED))
    assert names(compute(wanted, done, NO_PROBES, 0)) == [("a", 0)]


def test_a_failed_init_container_is_repeated_unless_never() -> None:
    failed = seen(run("i", State.EXITED, code=1))
    assert names(compute(pod("a", init=("i",)), failed, NO_PROBES, 0)) == [("i", 1)]
    assert compute(pod("a", init=("i",), policy="Never"), failed, NO_PROBES, 0).finish


def test_a_hanging_init_container_can_be_debugged() -> None:
    wanted = pod("a", init=("i",))
    wanted["spec"]["ephemeralContainers"] = [{"name": "debug"}]
    assert names(compute(wanted, seen(run("i")), NO_PROBES, 0)) == [("debug", 0)]


def test_a_lost_sandbox_repeats_nothing_of_a_pod_that_never_restarts() -> None:
    observed = seen(run("i", State.EXITED), run("a"), sandbox=replace(BOX, is_ready=False))
    plan = compute(pod("a", init=("i",), policy="Never"), observed, NO_PROBES, 0)
    assert ([kill.name for kill in plan.kill], plan.create_sandbox, plan.start) == (["a"], False, [])


def test_a_clean_exit_after_a_failed_probe_is_no_success() -> None:
    observed = seen(run("a", State.EXITED)).with_unhealthy({"a-0"})
    assert names(compute(pod("a", policy="OnFailure"), observed, NO_PROBES, 0)) == [("a", 1)]
    assert compute(pod("a", policy="Never"), observed, NO_PROBES, 0).finish


def test_a_sidecar_opens_the_way_when_started() -> None:
    wanted = pod("a", init=("side",), sidecars=("side",))
    waiting = Probes(awaiting_startup=frozenset({"side-0"}))
    assert compute(wanted, seen(run("side")), waiting, 0).is_idle
    assert names(compute(wanted, seen(run("side")), NO_PROBES, 0)) == [("a", 0)]


def test_a_dead_sidecar_comes_back_even_when_the_pod_never_restarts() -> None:
    wanted = pod("a", init=("side",), sidecars=("side",), policy="Never")
    assert names(compute(wanted, seen(run("side", State.EXITED, code=1), run("a")), NO_PROBES, 0)) == [("side", 1)]


def test_sidecars_do_not_keep_a_finished_pod() -> None:
    wanted = pod("a", init=("side",), sidecars=("side",), policy="OnFailure")
    assert compute(wanted, seen(run("side"), run("a", State.EXITED)), NO_PROBES, 0).finish


@pytest.mark.parametrize(
    ("policy", "code", "outcome"),
    [
        ("Always", 0, "start"),
        ("Always", 1, "start"),
        ("OnFailure", 1, "start"),
        ("OnFailure", 0, "finish"),
        ("Never", 1, "finish"),
        ("Never", 0, "finish"),
    ],
)
def test_restart_policy(policy: str, code: int, outcome: str) -> None:
    plan = compute(pod("a", policy=policy), seen(run("a", State.EXITED, code=code)), NO_PROBES, 0)
    assert ("finish" if plan.finish else "start" if plan.start else "idle") == outcome


def test_one_of_two_finished_is_left_alone() -> None:
    plan = compute(pod("a", "b", policy="Never"), seen(run("a", State.EXITED), run("b")), NO_PROBES, 0)
    assert plan.is_idle


@pytest.mark.parametrize(("attempt", "seconds"), [(0, 0), (1, 10), (2, 20), (5, 160), (6, 300), (99, 300)])
def test_backoff_grows(attempt: int, seconds: float) -> None:
    assert backoff_seconds(run("a", State.EXITED, streak=attempt, started_at=1, finished_at=2)) == seconds


@pytest.mark.parametrize("change", [{"spec_hash": "of another image"}, {"was_outdated": True}])
def test_a_new_image_or_size_resets_the_backoff(change: dict[str, Any]) -> None:
    crashed = run("a", State.EXITED, code=1, attempt=6, streak=6, started_at=1, finished_at=2)
    assert not compute(pod("a"), seen(crashed), NO_PROBES, 3).start
    (start,) = compute(pod("a"), seen(replace(crashed, **change)), NO_PROBES, 3).start
    assert (start.attempt, start.streak) == (7, 1)


def test_ten_good_minutes_forgive() -> None:
    assert backoff_seconds(run("a", State.EXITED, streak=9, started_at=1, finished_at=601)) == 0


def test_a_container_in_backoff_waits() -> None:
    crashed = seen(run("a", State.EXITED, code=1, attempt=1, streak=1, started_at=99, finished_at=100))
    plan = compute(pod("a"), crashed, NO_PROBES, 104)
    assert (plan.start, plan.waiting) == ([], {"a": 6.0})
    assert names(compute(pod("a"), crashed, NO_PROBES, 110)) == [("a", 2)]


def test_failed_liveness_kills() -> None:
    plan = compute(pod("a"), seen(run("a")), Probes(failed_liveness=frozenset({"a-0"})), 0)
    assert [kill.id for kill in plan.kill] == ["a-0"]


def test_a_dead_sandbox_takes_everything_and_init_runs_again() -> None:
    dead = replace(BOX, is_ready=False)
    plan = compute(pod("a", init=("i",)), seen(run("i", State.EXITED), run("a"), sandbox=dead), NO_PROBES, 0)
    assert ([kill.name for kill in plan.kill], plan.create_sandbox, plan.sandbox_attempt) == (["a"], True, 1)
    assert names(plan) == [("i", 1)]


def test_only_crashes_lengthen_the_back_off_not_restarts_of_the_machine() -> None:
    ended = run("a", State.EXITED, 1, attempt=5, streak=5)
    (after_crash,) = compute(pod("a"), seen(ended), NO_PROBES, 1000).start
    (after_boot,) = compute(pod("a"), seen(ended, sandbox=replace(BOX, is_ready=False)), NO_PROBES, 0).start
    assert (after_crash.streak, after_boot.streak, after_boot.attempt) == (6, 0, 6)


def test_the_agent_restarted_on_a_finished_pod_does_nothing_new() -> None:
    assert compute(pod("a", policy="Never"), seen(run("a", State.EXITED), sandbox=None), NO_PROBES, 0).finish


def apply(plan: PodActions, observed: RuntimePodStatus, now: float, outcome: dict[str, int]) -> RuntimePodStatus:
    """A world that obeys: kills end, sandboxes come up, init containers end, app containers end as told."""
    sandboxes = observed.sandboxes
    if plan.create_sandbox:
        sandboxes = (Sandbox(f"s{plan.sandbox_attempt}", plan.sandbox_attempt, is_ready=True), *sandboxes)
    containers = dict(observed.containers)
    killed = {kill.id for kill in plan.kill}
    for name, runs in containers.items():
        containers[name] = tuple(
            replace(one, state=State.EXITED, exit_code=137, finished_at=now) if one.id in killed else one
            for one in runs
        )
    for start in plan.start:
        assert not any(one.is_running for one in containers.get(start.name, ())), "two runs at once"
        code = outcome.get(start.name)
        state = State.RUNNING if code is None else State.EXITED
        fresh = Container(
            f"{start.name}-{start.attempt}",
            start.name,
            start.attempt,
            state,
            sandboxes[0].id,
            exit_code=code or 0,
            started_at=now,
            finished_at=now if code is not None else 0,
        )
        containers[start.name] = (fresh, *containers.get(start.name, ()))
    return RuntimePodStatus(sandboxes, containers)


@pytest.mark.slow
@settings(max_examples=150)
@given(
    st.sampled_from(["Always", "OnFailure", "Never"]),
    st.integers(0, 3),
    st.integers(1, 3),
    st.lists(st.sampled_from([None, 0, 1]), min_size=6, max_size=6),
    st.lists(st.booleans(), min_size=3, max_size=3),
)
def test_the_plan_comes_to_rest_and_keeps_its_invariants(
    policy: str, inits: int, apps: int, codes: list[int | None], are_sidecars: list[bool]
) -> None:
    init = tuple(f"i{n}" for n in range(inits))
    sidecars = tuple(name for name, is_one in zip(init, are_sidecars, strict=False) if is_one)
    wanted = pod(*(f"a{n}" for n in range(apps)), init=init, sidecars=sidecars, policy=policy)
    everything = [*init, *(f"a{n}" for n in range(apps))]
    outcome = {
        name: code for name, code in zip(everything, codes, strict=False) if code is not None and name not in sidecars
    }
    outcome |= {name: 0 for name in init if name not in sidecars and outcome.get(name) is None}
    observed, now, ended = RuntimePodStatus(), 1000.0, False
    for _ in range(40):
        plan = compute(wanted, observed, NO_PROBES, now)
        ended = ended or has_ended(wanted, observed)
        assert not (ended and (plan.start or plan.create_sandbox)), "a finished pod was started again"
        if any(start.name.startswith("a") for start in plan.start):
            for name in init:
                last = observed.latest(name)
                assert last is not None
                assert last.is_running if name in sidecars else last.exit_code == 0
        if plan.finish or (plan.is_idle and not plan.waiting):
            return
        observed = apply(plan, observed, now, outcome)
        now += 301
    assert 1 in outcome.values() or policy == "Always", "only a pod that keeps failing, or always restarts, never rests"


def test_a_run_that_was_never_started_is_replaced_not_counted() -> None:
    """An agent killed between creating and starting a container leaves one that nobody would ever start."""
    plan = compute(pod("a"), seen(run("a", State.CREATED, attempt=2, streak=1)), NO_PROBES, 0)
    assert [(start.attempt, start.streak, start.replaces) for start in plan.start] == [(2, 1, "a-2")]
    plan = compute(pod("a", init=("i",)), seen(run("i", State.CREATED)), NO_PROBES, 0)
    assert [(start.name, start.attempt, start.replaces) for start in plan.start] == [("i", 0, "i-0")]


def test_ephemeral_containers_run_once_beside_the_others() -> None:
    wanted = pod("a")
    wanted["spec"]["ephemeralContainers"] = [{"name": "debug"}]
    assert names(compute(wanted, seen(run("a")), NO_PROBES, 0)) == [("debug", 0)]
    assert compute(wanted, seen(run("a"), run("debug", State.EXITED, code=1)), NO_PROBES, 0).is_idle
    assert compute(wanted, seen(run("a", State.EXITED), run("debug")), NO_PROBES, 0).start[0].name == "a"
    wanted["spec"]["restartPolicy"] = "Never"
    assert compute(wanted, seen(run("a", State.EXITED), run("debug")), NO_PROBES, 0).finish


@pytest.mark.parametrize(
    ("fields", "code", "is_restarted"),
    [
        ({}, 1, False),
        ({"restartPolicy": "Always"}, 0, True),
        ({"restartPolicy": "OnFailure"}, 0, False),
        ({"restartPolicy": "OnFailure"}, 1, True),
        ({"restartPolicyRules": [{"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}]}, 42, True),
        ({"restartPolicyRules": [{"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}]}, 1, False),
        ({"restartPolicyRules": [{"action": "Restart", "exitCodes": {"operator": "NotIn", "values": [1]}}]}, 2, True),
    ],
)
def test_a_container_may_have_rules_of_its_own(fields: dict[str, Any], code: int, is_restarted: bool) -> None:
    wanted = pod("a", "b", policy="Never")
    wanted["spec"]["containers"][0].update(fields)
    plan = compute(wanted, seen(run("a", State.EXITED, code=code), run("b")), NO_PROBES, 0)
    assert bool(plan.start) is is_restarted


def test_the_deadline_ends_the_pod() -> None:
    wanted = pod("a")
    wanted["spec"]["activeDeadlineSeconds"] = 30
    assert compute(wanted, seen(run("a")), NO_PROBES, 100, started=80).deadline == 10
    plan = compute(wanted, seen(run("a")), NO_PROBES, 110, started=80)
    assert (plan.finish, plan.failure and plan.failure[0]) == (True, "DeadlineExceeded")
    assert compute(wanted, seen(run("a")), NO_PROBES, 110).deadline is None


def test_the_next_container_waits_for_the_hook_of_the_one_before() -> None:
    wanted = pod("a", "b")
    wanted["spec"]["containers"][0]["lifecycle"] = {"postStart": {"exec": {"command": ["x"]}}}
    assert names(compute(wanted, RuntimePodStatus(), NO_PROBES, 0)) == [("a", 0)]
    held = Probes(in_post_start=frozenset({"a-0"}))
    assert compute(wanted, seen(run("a")), held, 0).is_idle
    assert names(compute(wanted, seen(run("a")), NO_PROBES, 0)) == [("b", 0)]
    failed = Probes(failed_post_start=frozenset({"a-0"}))
    assert [kill.reason for kill in compute(wanted, seen(run("a")), failed, 0).kill] == ["FailedPostStartHook"]


def test_runs_that_only_the_api_remembers_are_counted() -> None:
    wanted = pod("a")
    wanted["status"] = {"containerStatuses": [{"name": "a", "restartCount": 4, "containerID": "x://1"}]}
    assert names(compute(wanted, RuntimePodStatus(), NO_PROBES, 0)) == [("a", 5)]
    wanted["status"] = {"containerStatuses": [{"name": "a", "restartCount": 4}]}
    assert names(compute(wanted, RuntimePodStatus(), NO_PROBES, 0)) == [("a", 4)]
