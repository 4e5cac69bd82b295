"""Statuses as tables: phases, conditions, states of containers, what is kept when the runtime forgets."""

from typing import Any

import pytest

from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.kinds.strategies.podstatus import check_pod_status
from sextant._systems.kubernetes.node.lifecycle.status_manager import status_patch
from sextant._systems.kubernetes.node.pod.actions import PodActions, Probes, compute, garbage
from sextant._systems.kubernetes.node.pod.containerstatus import StatusInputs, WaitingReason, go_duration
from sextant._systems.kubernetes.node.pod.status import merge_conditions, pod_status
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State

BOX = Sandbox("s0", 0, is_ready=True, addresses=("10.0.0.5",))
NOW = 1_700_000_000.0
RUN, END, NEW = State.RUNNING, State.EXITED, State.CREATED


def pod(*names: str, init: tuple[str, ...] = (), side: tuple[str, ...] = (), **spec: Any) -> dict[str, Any]:
    inits = [{"name": name, **({"restartPolicy": "Always"} if name in side else {})} for name in init]
    status = spec.pop("status", {})
    containers = [{"name": name, "image": "i"} for name in names]
    return {
        "metadata": {"name": "p", "namespace": "d", "uid": "u", "generation": 3},
        "spec": {"containers": containers, "initContainers": inits, **spec},
        "status": status,
    }


def run(name: str, state: State = RUN, code: int = 0, attempt: int = 0, **more: Any) -> Container:
    return Container(f"{name}{attempt}", name, attempt, state, "s0", exit_code=code, **more)


def view(*runs: Container, **more: Any) -> StatusInputs:
    by_name: dict[str, tuple[Container, ...]] = {}
    for one in sorted(runs, key=lambda entry: -entry.attempt):
        by_name[one.name] = (*by_name.get(one.name, ()), one)
    return StatusInputs(RuntimePodStatus((BOX,), by_name), **more)


def conditions(status: dict[str, Any]) -> dict[str, str]:
    return {one["type"]: one["status"] for one in status["conditions"]}


@pytest.mark.parametrize(
    ("policy", "runs", "phase"),
    [
        ("Always", [], "Pending"),
        ("Always", [run("a")], "Pending"),
        ("Always", [run("a"), run("b")], "Running"),
        ("Always", [run("a"), run("b", NEW)], "Pending"),
        ("Always", [run("a"), run("b", END, 1), run("b", NEW, attempt=1)], "Running"),
        ("Always", [run("a", END), run("b", END)], "Running"),
        ("Never", [run("a", END), run("b")], "Running"),
        ("Never", [run("a", END), run("b", END)], "Succeeded"),
        ("Never", [run("a", END, 1), run("b")], "Running"),
        ("Never", [run("a", END, 1), run("b", END)], "Failed"),
        ("OnFailure", [run("a", END), run("b", END, 1)], "Running"),
        ("OnFailure", [run("a", END), run("b", END)], "Succeeded"),
        ("Never", [run("a", END), run("b", State.UNKNOWN)], "Failed"),
    ],
)
def test_phases(policy: str, runs: list[Container], phase: str) -> None:
    assert pod_status(pod("a", "b", restartPolicy=policy), view(*runs), NOW)["phase"] == phase


@pytest.mark.parametrize(
    ("runs", "phase", "initialized"),
    [
        ([], "Pending", "False"),
        ([run("i")], "Pending", "False"),
        ([run("i", END), run("s")], "Pending", "True"),
        ([run("i", END), run("s"), run("a")], "Running", "True"),
        ([run("i", END), run("s"), run("a", END)], "Running", "True"),
        ([run("i", END), run("s", END, 143), run("a", END)], "Succeeded", "True"),
        ([run("i", END, 1)], "Failed", "False"),
    ],
)
def test_init_containers_and_sidecars_count(runs: list[Container], phase: str, initialized: str) -> None:
    """A final phase waits for the sidecars to end; their exit codes do not count."""
    wanted = pod("a", init=("i", "s"), side=("s",), restartPolicy="Never")
    status = pod_status(wanted, view(*runs), NOW)
    assert (status["phase"], conditions(status)["Initialized"]) == (phase, initialized)


@pytest.mark.parametrize(("runs", "initialized"), [([run("s")], "False"), ([run("s"), run("a")], "True")])
def test_a_sidecar_must_pass_its_startup_probe_once(runs: list[Container], initialized: str) -> None:
    starting = view(*runs, probes=Probes(awaiting_startup=frozenset({"s0"})))
    assert conditions(pod_status(pod("a", init=("s",), side=("s",)), starting, NOW))["Initialized"] == initialized


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
def test_a_final_phase_stays(phase: str) -> None:
    wanted = pod("a", status={"phase": phase, "reason": "Evicted", "message": "m"})
    status = pod_status(wanted, view(run("a")), NOW)
    assert (status["phase"], status["reason"], status["message"]) == (phase, "Evicted", "m")
    assert compute(wanted, RuntimePodStatus(), Probes(), NOW).finish


def test_a_status_names_the_image_as_the_pod_does() -> None:
    (status,) = pod_status(pod("a"), view(run("a", image="sha256:0123")), NOW)["containerStatuses"]
    assert (status["image"], status["resources"]) == ("i", {})


def test_init_containers_that_wait_say_that_the_pod_initializes() -> None:
    statuses = pod_status(pod("a", init=("i", "j")), view(run("i")), NOW)["initContainerStatuses"]
    assert statuses[1]["state"] == {"waiting": {"reason": "PodInitializing"}}


def test_the_end_of_a_deleted_pod_is_final() -> None:
    ended = view(run("a", END, 0), run("b", END, 143), is_ending=True)
    assert pod_status(pod("a", "b"), ended, NOW)["phase"] == "Failed"
    assert pod_status(pod("a"), view(run("a", END, 0), is_ending=True), NOW)["phase"] == "Succeeded"
    assert pod_status(pod("a"), view(run("a"), is_ending=True), NOW)["phase"] == "Running"


def test_a_pod_that_the_node_ended_says_why() -> None:
    plan = PodActions(finish=True, failure=("DeadlineExceeded", "too long"))
    before = pod_status(pod("a"), view(run("a"), plan=plan), NOW)
    assert (before["phase"], before["reason"]) == ("Running", "DeadlineExceeded")
    after = pod_status(pod("a"), view(run("a", END, 0), plan=plan), NOW)
    assert (after["phase"], after["reason"], after["message"]) == ("Failed", "DeadlineExceeded", "too long")


def test_readiness_needs_probes_and_gates() -> None:
    unready = view(run("a"), probes=Probes(not_ready=frozenset({"a0"})))
    status = pod_status(pod("a"), unready, NOW)
    found = {one["type"]: one for one in status["conditions"]}
    assert found["Ready"]["message"] == "containers with unready status: [a]"
    assert found["Ready"]["observedGeneration"] == 3
    gated = pod("a", readinessGates=[{"conditionType": "x/y"}])
    found = {one["type"]: one for one in pod_status(gated, view(run("a")), NOW)["conditions"]}
    assert (found["ContainersReady"]["status"], found["Ready"]["status"]) == ("True", "False")
    assert found["Ready"]["message"] == 'corresponding condition of pod readiness gate "x/y" does not exist.'
    gated["status"] = {"conditions": [{"type": "x/y", "status": "True"}]}
    assert conditions(pod_status(gated, view(run("a")), NOW)) == {
        "x/y": "True",
        "PodReadyToStartContainers": "True",
        "Initialized": "True",
        "Ready": "True",
        "ContainersReady": "True",
        "PodScheduled": "True",
    }


def container(wanted: dict[str, Any], seen: StatusInputs) -> dict[str, Any]:
    return dict(pod_status(wanted, seen, NOW)["containerStatuses"][0])


def test_states_of_a_container() -> None:
    wanted = pod("a")
    assert container(wanted, view())["state"] == {"waiting": {"reason": "ContainerCreating"}}
    held = container(pod("a", init=("i",)), view(run("i")))
    assert held["state"] == {"waiting": {"reason": "PodInitializing"}}
    pulling = view(troubles={"a": WaitingReason("ErrImagePull", "no route")})
    assert container(wanted, pulling)["state"] == {"waiting": {"reason": "ErrImagePull", "message": "no route"}}
    running = container(wanted, view(run("a", started_at=NOW)))
    assert running["state"] == {"running": {"startedAt": rfc3339(NOW)}}
    assert (running["started"], running["containerID"]) == (True, "containerd://a0")
    hooked = container(wanted, view(run("a"), probes=Probes(in_post_start=frozenset({"a0"}))))
    assert (hooked["state"], hooked["started"], hooked["ready"]) == (
        {"waiting": {"reason": "ContainerCreating"}},
        False,
        False,
    )
    starting = container(wanted, view(run("a"), probes=Probes(frozenset(), frozenset({"a0"}), frozenset({"a0"}))))
    assert (starting["started"], starting["ready"]) == (False, False)


def test_the_end_of_a_run_and_the_one_before() -> None:
    crashed = run("a", END, 2, attempt=1, streak=1, started_at=NOW, finished_at=NOW, message="why")
    waiting = container(pod("a"), view(crashed, run("a", END, 1), plan=PodActions(waiting={"a": 7.3})))
    assert waiting["state"]["waiting"] == {
        "reason": "CrashLoopBackOff",
        "message": "back-off 10s restarting failed container=a pod=p_d(u)",
    }
    assert waiting["restartCount"] == 1
    assert waiting["lastState"]["terminated"]["exitCode"] == 2
    assert waiting["lastState"]["terminated"]["message"] == "why"
    again = container(pod("a"), view(run("a", attempt=2), crashed))
    assert again["lastState"]["terminated"]["exitCode"] == 2
    killed = container(pod("a", restartPolicy="Never"), view(run("a", END, 137, reason="OOMKilled")))
    assert killed["state"]["terminated"]["reason"] == "OOMKilled"
    assert (
        container(pod("a", restartPolicy="Never"), view(run("a", END, 137)))["state"]["terminated"]["reason"] == "Error"
    )


def test_the_status_does_not_move_while_a_container_waits() -> None:
    """The time that is left is not told: it would be another status at every look."""
    crashed = run("a", END, 1, attempt=3, streak=3)
    first = container(pod("a"), view(crashed, plan=PodActions(waiting={"a": 39.0})))
    second = container(pod("a"), view(crashed, plan=PodActions(waiting={"a": 12.0})))
    assert first == second


@pytest.mark.parametrize(("seconds", "text"), [(10, "10s"), (80, "1m20s"), (300, "5m0s"), (0, "0s")])
def test_durations_are_gos(seconds: float, text: str) -> None:
    assert go_duration(seconds) == text


def test_a_last_state_outlives_the_run_itself() -> None:
    old = {"name": "a", "restartCount": 1, "containerID": "x://a1", "lastState": {"terminated": {"exitCode": 9}}}
    wanted = pod("a", status={"containerStatuses": [old]})
    assert container(wanted, view(run("a", attempt=1)))["lastState"] == {"terminated": {"exitCode": 9}}
    assert container(wanted, view(run("a", attempt=2)))["lastState"] == {}


def test_times_of_conditions_move_only_with_their_status() -> None:
    old = [{"type": "Ready", "status": "True", "lastTransitionTime": "old"}, {"type": "mine", "status": "?"}]
    wanted = [{"type": "Ready", "status": "True"}, {"type": "Initialized", "status": "True"}]
    merged = {one["type"]: one for one in merge_conditions(old, wanted, "new")}
    assert merged["Ready"]["lastTransitionTime"] == "old"
    assert merged["Initialized"]["lastTransitionTime"] == "new"
    assert merged["mine"] == {"type": "mine", "status": "?"}
    changed = merge_conditions(old, [{"type": "Ready", "status": "False"}], "new")
    assert changed[0]["lastTransitionTime"] == "new"


def test_the_patch_leaves_the_conditions_of_others_alone() -> None:
    status = {
        "conditions": [{"type": "Ready", "status": "True"}, {"type": "x/y", "status": "True"}],
        "podIPs": [{"ip": "1"}],
    }
    patch = status_patch("u", status)
    assert patch["metadata"] == {"uid": "u"}
    assert [one["type"] for one in patch["status"]["conditions"]] == ["Ready"]
    assert patch["status"]["podIPs"] == [{"ip": "1"}, {"$patch": "replace"}]


def test_garbage_is_all_but_the_last_two_runs() -> None:
    runs = tuple(run("a", END if n < 4 else RUN, attempt=n) for n in range(5))[::-1]
    old = Sandbox("old", 0, is_ready=False)
    observed = RuntimePodStatus((Sandbox("s0", 1, is_ready=True), old), {"a": runs})
    found, sandboxes = garbage(observed)
    assert [one.attempt for one in found] == [2, 1, 0]
    assert sandboxes == ["old"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param([run("i", END), run("a")], [run("i", END), run("i", attempt=1)], id="init runs again"),
        pytest.param([run("i", END), run("a")], [run("a")], id="the runtime lost the init container"),
        pytest.param([run("i", END), run("a", END), run("b")], [run("i", END), run("b")], id="it lost a finished one"),
    ],
)
def test_a_final_termination_is_never_taken_back(before: list[Container], after: list[Container]) -> None:
    old = pod("a", "b", init=("i",), restartPolicy="OnFailure")
    old["status"] = pod_status(old, view(*before), NOW)
    assert list(check_pod_status({**old, "status": pod_status(old, view(*after), NOW)}, old)) == []


def test_a_container_that_exits_cleanly_on_a_failed_probe_is_shown_running_again() -> None:
    wanted = pod("a", restartPolicy="OnFailure")
    wanted["status"] = pod_status(wanted, view(run("a", END, was_unhealthy=True)), NOW)
    assert "running" in container(wanted, view(run("a", END, was_unhealthy=True), run("a", attempt=1)))["state"]
