"""``RestartAllContainers``, step by step."""

from dataclasses import replace

from sextant._systems.kubernetes.node.pod.actions import NO_PROBES, compute
from sextant._systems.kubernetes.node.pod.restart_all import current_round, with_rounds
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, Sandbox, State

RULES = [{"action": "RestartAllContainers", "exitCodes": {"operator": "NotIn", "values": [0]}}]
INITS = [{"name": "init"}, {"name": "side", "restartPolicy": "Always", "restartPolicyRules": RULES}]
APPS = [{"name": "a", "restartPolicy": "Never", "restartPolicyRules": RULES}, {"name": "b"}]
POD = {"metadata": {}, "spec": {"restartPolicy": "Never", "initContainers": INITS, "containers": APPS}}
BEGINNING = ["init", "side", "a", "b"]


class Node:
    def __init__(self) -> None:
        self.runs: dict[str, Container] = {}
        self.now = 1.0
        assert self.settle() == BEGINNING

    def end(self, name: str, code: int) -> None:
        self.now += 0.1
        self.runs[name] = replace(self.runs[name], state=State.EXITED, exit_code=code, finished_at=self.now)

    def settle(self) -> list[str]:
        """One step at a time, as an agent would that is restarted after each."""
        steps = []
        for _ in range(20):
            seen = with_rounds(
                POD, RuntimePodStatus((Sandbox("s", 0, True),), {name: (run,) for name, run in self.runs.items()})
            )
            plan = compute(POD, seen, NO_PROBES, self.now)
            if plan.finish:
                return [*steps, "finish"]
            if plan.kill:
                steps.append(f"kill {plan.kill[0].name}")
                self.end(plan.kill[0].name, 137)
            elif plan.start:
                one = plan.start[0]
                steps.append(one.name)
                run = Container(one.name, one.name, one.attempt, State.RUNNING, "s", streak=one.streak)
                self.runs[one.name] = replace(run, round=current_round(POD, seen))
                if one.name == "init":
                    self.end("init", 0)
        return steps


def test_all_begin_again_and_back_off_the_second_time() -> None:
    node = Node()
    node.end("b", 0)
    node.end("a", 1)
    assert node.settle() == ["kill side", *BEGINNING]
    node.end("side", 1)
    assert node.settle() == ["kill a", "kill b"]
    node.now += 11
    assert node.settle() == BEGINNING
    assert {run.attempt for run in node.runs.values()} == {2}


def test_a_sidecar_that_is_stopped_at_the_end_restarts_nothing() -> None:
    node = Node()
    for name, code in (("a", 0), ("b", 0), ("side", 143)):
        node.end(name, code)
    assert node.settle() == ["finish"]
