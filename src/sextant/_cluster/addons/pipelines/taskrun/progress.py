"""Derives the progress of a TaskRun attempt from its pod's status."""

import math

from sextant._cluster.addons.pipelines.model.runs import RunError, by_name, child_name, deadline, seconds_of
from sextant._cluster.addons.pipelines.taskrun.results import CONTAINER, SIDECAR, collector
from sextant._cluster.addons.pipelines.taskrun.steps import Attempt, container_name
from sextant._cluster.addons.pipelines.taskrun.wrapper import REPORT
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339

_HOPELESS = {
    **dict.fromkeys(("ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull"), "TaskRunImagePullFailed"),
    "CreateContainerConfigError": "CreateContainerConfigError",
}
_START_ERRORS = ("CreateContainerError", "RunContainerError", "StartError")
_WAITING = {"waiting": {"reason": "PodInitializing"}}


class Progress:
    def __init__(self, attempt: Attempt, pod: JSONObject) -> None:
        self._attempt = attempt
        self._status = pod.get("status") or {}
        self._containers = by_name(self._status.get("initContainerStatuses")) | by_name(
            self._status.get("containerStatuses")
        )
        main = [*map(container_name, attempt.steps), *([CONTAINER] if collector(attempt) else [])]
        for name in main:
            # a step is never started again, so one that could not start has ended
            if self._containers.get(name, {}).get("lastState") and not self.ending(name):
                self._containers[name] = self._containers[name] | {"state": self._containers[name]["lastState"]}
        running = by_name(attempt.steps)
        self.steps = [
            self._step(all_step) if all_step["name"] in running else _skipped(all_step)
            for all_step in attempt.all_steps
        ]
        self.sidecars = [
            self._state(sidecar["name"], child_name(f"sidecar-{sidecar['name']}")) for sidecar in attempt.sidecars
        ]
        # sidecars may take their time to stop, so the pod's phase is not waited for
        codes = [self.ending(name).get("exitCode") for name in main]
        self.is_over = self._status.get("phase") == "Failed" or any(codes) or None not in codes

    def ending(self, container: str) -> JSONObject:
        """Return a container's ``terminated`` state, or an empty dictionary if it has not terminated."""
        return self._containers.get(container, {}).get("state", {}).get("terminated") or {}

    @property
    def awaits_results_sidecar(self) -> bool:
        """Whether the pod ends without its results container, and the sidecar is yet to print in its place."""
        is_running = "running" in self._containers.get(SIDECAR, {}).get("state", {})
        return is_running and not self.ending(CONTAINER) and self._status.get("phase") != "Failed"

    def _check_results_sidecar(self) -> None:
        sidecar = self._containers.get(SIDECAR, {})
        for state in (*sidecar.get("state", {}).values(), *sidecar.get("lastState", {}).values()):
            if state.get("reason") in _START_ERRORS and not sidecar.get("started"):
                text = f"reading results takes sh in a step's image, or --shell-image: {state.get('message', '')}"
                raise RunError(text, "CreateContainerConfigError")

    def activity(self) -> tuple[str, str]:
        """Return the reason and message of an unfinished run. Raise ``RunError`` if its pod can never start."""
        for name, one in self._containers.items():
            waiting = one.get("state", {}).get("waiting") or {}
            if reason := _HOPELESS.get(waiting.get("reason", "")):
                raise RunError(
                    f"container {name!r} of image {one.get('image')!r} cannot start: {waiting.get('message', '')}",
                    reason,
                )
        if any("waiting" not in step and step.get("terminationReason") != "Skipped" for step in self.steps):
            return "Running", "Not all Steps in the Task have finished executing"
        self._check_results_sidecar()
        hindrances = (
            condition.get("message")
            for condition in self._status.get("conditions") or ()
            if condition["status"] == "False"
        )
        return "Pending", next(filter(None, hindrances), "Pending")

    def step_deadline(self) -> tuple[float, str]:
        """Return the Unix time at which the running step times out, and the name of its container.

        If no step is running, return infinity and "".
        """
        for step, state in zip(self._attempt.all_steps, self.steps, strict=True):
            if started := state.get("running", {}).get("startedAt"):
                return deadline(started, seconds_of(step.get("timeout", 0))), state["container"]
        return math.inf, ""

    def failure(self) -> RunError | None:
        """Return the error of a finished TaskRun attempt, or None if it succeeded."""
        if self._status.get("reason") == "Evicted":
            return RunError(self._status.get("message", ""), "PodEvicted")
        for step in self.steps:
            if step.get("terminationReason") == "Error":
                ending = step["terminated"]
                detail = ending.get("message") or ending.get("reason", "Error")
                reason = "StepOOM" if ending.get("reason") == "OOMKilled" else "StepFailed"
                return RunError(f'"{step["container"]}" exited with code {ending["exitCode"]}: {detail}', reason)
        if not all("terminated" in step for step in self.steps):
            return RunError(self._status.get("message") or "the pod has failed", "Failed")
        return None

    def _state(self, name: str, container: str) -> JSONObject:
        found = self._containers.get(container, {})
        return {
            "name": name,
            "container": container,
            "imageID": found.get("imageID", ""),
            **(found.get("state") or _WAITING),
        }

    def _step(self, step: JSONObject) -> JSONObject:
        state = self._state(step["name"], container_name(step))
        if ending := dict(state.get("terminated") or {}):
            reason = "Error" if ending["exitCode"] else "Completed"
            report = REPORT.fullmatch(ending.get("message", ""))
            if report and (report[2] == "Error" or not ending["exitCode"]):
                ending["exitCode"], reason = int(report[1]), report[2]
                del ending["message"]
            if reason == "Error" and ending.get("reason") == "Completed":
                ending["reason"] = reason
            state |= {"terminated": ending, "terminationReason": reason}
        return state


def _skipped(step: JSONObject) -> JSONObject:
    ending = {"terminated": {"exitCode": 0, "reason": "Completed"}, "terminationReason": "Skipped"}
    return {"name": step["name"], "container": container_name(step), **ending}


def close_steps(status: JSONObject, reason: str, now: float) -> None:
    """Mark the unfinished steps in a TaskRun's status as terminated.

    The running step gets ``reason``, and waiting steps are skipped.
    """
    for step in status.get("steps", ()):
        if "terminated" not in step:
            step["terminationReason"] = "Skipped" if step.pop("waiting", None) is not None else reason
            step["terminated"] = {
                **step.pop("running", {}),
                "exitCode": 1,
                "reason": step["terminationReason"],
                "finishedAt": rfc3339(now),
            }
