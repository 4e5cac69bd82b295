"""The ``RestartAllContainers`` rule: restarts a pod within its sandbox, init containers first. No I/O.

Each container instance records its round, the number of such restarts, so the plan survives an agent restart.
"""

from dataclasses import replace

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.kubernetes.node.pod.actions import has_ended
from sextant._systems.kubernetes.node.pod.spec import (
    RESTART_ALL,
    app_containers,
    init_containers,
    rule_action,
    sidecars,
)
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, State


def current_round(pod: JSONMapping, observed: RuntimePodStatus) -> int:
    """Return the restart round (the number of ``RestartAllContainers`` restarts) for a container that starts now."""
    runs = [(container, run) for container in _members(pod) if (run := observed.latest(container["name"])) is not None]
    newest = max((run.round for _, run in runs), default=0)
    causes = [
        run
        for one, run in runs
        if run.round == newest and run.state is State.EXITED and rule_action(one, run.exit_code) == RESTART_ALL
    ]
    if causes and has_ended(pod, _marked(pod, observed, newest)):
        # sidecars that were stopped because the pod was done do not bring it back
        helpers = {container["name"] for container in sidecars(pod)}
        end = max((run.finished_at for _, run in runs if run.name not in helpers), default=0.0)
        causes = [run for run in causes if run.name not in helpers or run.finished_at < end]
    return newest + bool(causes)


def with_rounds(pod: JSONMapping, observed: RuntimePodStatus) -> RuntimePodStatus:
    """Return the runtime status, marking containers from before the last ``RestartAllContainers`` as superseded."""
    return _marked(pod, observed, current_round(pod, observed)) if has_restart_all_rule(pod) else observed


def restarting_conditions(pod: JSONMapping, observed: RuntimePodStatus) -> list[JSONObject]:
    if not has_restart_all_rule(pod):
        return []
    condition = {"type": "AllContainersRestarting", "status": "False"}
    if any(run.is_superseded for run in observed.running()):
        text = "container exited with restart policy rule"
        condition |= {"status": "True", "reason": "RestartAllContainersStarted", "message": text}
    return [condition]


def _members(pod: JSONMapping) -> list[JSONObject]:
    return [*init_containers(pod), *app_containers(pod)]


def has_restart_all_rule(pod: JSONMapping) -> bool:
    return any(
        rule.get("action") == RESTART_ALL
        for container in _members(pod)
        for rule in container.get("restartPolicyRules") or ()
    )


def _marked(pod: JSONMapping, observed: RuntimePodStatus, current: int) -> RuntimePodStatus:
    names = {container["name"] for container in _members(pod)}

    def mark(run: Container) -> Container:
        return replace(run, is_superseded=run.name in names and run.round < current)

    return replace(observed, containers={name: tuple(map(mark, runs)) for name, runs in observed.containers.items()})
