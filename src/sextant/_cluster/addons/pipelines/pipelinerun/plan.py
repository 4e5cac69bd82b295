"""Plans a PipelineRun's next actions, as a function of the run, its children and the time."""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto

from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS
from sextant._cluster.addons.pipelines.model.params import as_value, bind, holds, values_of
from sextant._cluster.addons.pipelines.model.runs import (
    DEFAULT_TIMEOUT,
    RunError,
    by_name,
    check_storable,
    condition_of,
    deadline,
    definition_name,
    has_succeeded,
    is_done,
    is_same_work,
    mark,
    seconds_of,
)
from sextant._cluster.addons.pipelines.model.validation import dependencies, in_order, task_variables
from sextant._cluster.addons.pipelines.model.variables import Value, look_up, names_in, substitute, substitute_value
from sextant._cluster.addons.pipelines.pipelinerun.children import children_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339, rfc3339

BY_CANCELLATION = "TaskRun cancelled as the PipelineRun it belongs to has been cancelled."
BY_TIMEOUT = "TaskRun cancelled as the PipelineRun it belongs to has timed out."


class Phase(Enum):
    INCOMPLETE = auto()
    SUCCEEDED = auto()
    FAILED = auto()
    IGNORED = auto()
    CANCELLED = auto()
    INVALID = auto()


class Skip(StrEnum):
    WHEN = "When Expressions evaluated to false"
    PARENT = "Parent Tasks were skipped"
    STOPPING = "PipelineRun was stopping"
    CANCELLED = "PipelineRun was gracefully cancelled"
    STOPPED = "PipelineRun was gracefully stopped"
    RESULTS = "Results were missing"
    TIMEOUT = "PipelineRun timeout has been reached"
    TASKS_TIMEOUT = "PipelineRun Tasks timeout has been reached"
    FINALLY_TIMEOUT = "PipelineRun Finally timeout has been reached"
    EMPTY_MATRIX = "Matrix Parameters have an empty array"


_REQUESTED = {"Cancelled": Skip.STOPPING, "CancelledRunFinally": Skip.CANCELLED, "StoppedRunFinally": Skip.STOPPED}
FINALLY_ON_CANCEL = "sextant.dev/finally-on-cancel"
"""On a PipelineRun, if ``true``: the status ``Cancelled`` counts as ``CancelledRunFinally``."""


def requested_status(run: JSONObject) -> str:
    """Return how the user has asked a PipelineRun to end, or ""."""
    requested: str = run["spec"].get("status", "")
    runs_finally = (run["metadata"].get("annotations") or {}).get(FINALLY_ON_CANCEL) == "true"
    return "CancelledRunFinally" if requested == "Cancelled" and runs_finally else requested


@dataclass(slots=True)
class _Task:
    """The state of one pipeline task during a reconcile: its existing and its desired child runs."""

    spec: JSONObject
    present: list[JSONObject]
    wanted: list[JSONObject] = field(default_factory=list)
    state: Phase | Skip = Phase.INCOMPLETE

    @property
    def absent(self) -> list[JSONObject]:
        names = {child["metadata"]["name"] for child in self.present}
        return [child for child in self.wanted if child["metadata"]["name"] not in names]


def pipeline_variables(run: JSONObject, pipeline: JSONObject) -> dict[str, Value]:
    context = {f"context.pipelineRun.{key}": run["metadata"][key] for key in ("name", "namespace", "uid")}
    context["context.pipeline.name"] = definition_name(run)
    context |= {f"workspaces.{name}.bound": "false" for name in by_name(pipeline.get("workspaces"))}
    context |= {f"workspaces.{name}.bound": "true" for name in by_name(run["spec"].get("workspaces"))}
    return bind(pipeline.get("params", ()), values_of(run["spec"].get("params")), context)


class Plan:
    """The actions computed for one PipelineRun reconcile.

    ``create`` and ``cancel`` list child runs, and ``wake`` is the next deadline. The constructor also updates the
    PipelineRun's status.
    """

    def __init__(self, run: JSONObject, children: list[JSONObject], now: float) -> None:
        self.create: list[JSONObject] = []
        self.cancel: list[tuple[JSONObject, str]] = []
        self.wake = math.inf
        self._run, self._status, self._now = run, run["status"], now
        self._request = requested_status(run)
        self._pipeline = self._status["pipelineSpec"]
        self._variables = pipeline_variables(run, self._pipeline)
        self._problems: list[RunError] = []
        self._timeouts = {"pipeline": DEFAULT_TIMEOUT} | run["spec"].get("timeouts", {})
        owned = defaultdict(list)
        for child in children:
            owned[(child["metadata"].get("labels") or {}).get("tekton.dev/pipelineTask")].append(child)
        self._main = {task["name"]: _Task(task, owned[task["name"]]) for task in in_order(self._pipeline["tasks"])}
        self._final = {task["name"]: _Task(task, owned[task["name"]]) for task in self._pipeline.get("finally", ())}
        self._is_late = self._has_expired("pipeline", "startTime", "completionTime")
        self._are_tasks_late = self._has_expired("tasks", "startTime", "finallyStartTime")
        self._plan_tasks()
        self._plan_finally()
        self._report()
        names = Counter(
            (child_reference["kind"], child_reference["name"]) for child_reference in self._status["childReferences"]
        )
        if shared := [name for (_, name), count in names.items() if count > 1]:
            raise RunError(f"two tasks would have a run named {shared[0]!r}: rename one of them")
        check_storable(run, "CouldntGetPipelineResult")

    def planned_children(self) -> list[JSONObject]:
        """Return the PipelineRun's existing child runs that match what its pipeline would create.

        An owner reference alone is not trusted, as anyone can set it.
        """
        planned = []
        for name, task in (self._main | self._final).items():
            parents = {self._main[dependency].state for dependency in dependencies(task.spec) if name in self._main}
            if task.present and Phase.INCOMPLETE not in parents and not self._skip(task.spec, parents):
                specs = {child["metadata"]["name"]: child["spec"] for child in task.wanted}
                planned += [
                    child
                    for child in task.present
                    if is_same_work(child["spec"], specs.get(child["metadata"]["name"], {}))
                ]
        return planned

    def _has_expired(self, part: str, start: str, stop: str) -> bool:
        """Whether the PipelineRun's timeout ``part`` (``pipeline``, ``tasks`` or ``finally``) has expired.

        ``start`` and ``stop`` name the status fields with the times at which that part began and ended. The ``tasks``
        and ``finally`` timeouts each default to the ``pipeline`` timeout minus the other.
        """
        limits = {name: seconds_of(text) for name, text in self._timeouts.items()}
        other = limits.get("finally" if part == "tasks" else "tasks", math.inf)
        end = deadline(
            self._status[start], limits.get(part, limits["pipeline"] - other if other < math.inf else math.inf)
        )
        if stop in self._status:
            return parse_rfc3339(self._status[stop]) >= end
        if self._now < end:
            self.wake = min(self.wake, end)
        return self._now >= end

    def _plan_tasks(self) -> None:
        for task in self._main.values():
            parents = {self._main[name].state for name in dependencies(task.spec)}
            if task.present or Phase.INCOMPLETE not in parents:
                self._examine(task, parents)
        stopping = [
            task for task in self._main.values() if task.state in (Phase.FAILED, Phase.CANCELLED, Phase.INVALID)
        ]
        halt = _REQUESTED.get(self._request) or (Skip.STOPPING if stopping else None)
        cause = BY_CANCELLATION if self._request.startswith("Cancelled") else ""
        if self._is_late or self._are_tasks_late:
            halt, cause = Skip.TIMEOUT if self._is_late else Skip.TASKS_TIMEOUT, BY_TIMEOUT
        self._act(self._main, halt, cause)

    def _plan_finally(self) -> None:
        states = {task.state for task in self._main.values()}
        is_late = self._is_late
        if self._final and Phase.INCOMPLETE not in states:
            self._status.setdefault("finallyStartTime", rfc3339(self._now))
            is_late |= self._has_expired("finally", "finallyStartTime", "completionTime")
            for name, task in self._main.items():
                worst = min(task.present, key=has_succeeded, default=None)
                has_failed = worst and not has_succeeded(worst)
                self._variables[f"tasks.{name}.status"] = (
                    "Succeeded" if task.state == Phase.SUCCEEDED else "Failed" if has_failed else "None"
                )
                self._variables[f"tasks.{name}.reason"] = condition_of(worst or {})["reason"]
            overall = "Succeeded" if states == {Phase.SUCCEEDED} else "Completed"
            self._variables["tasks.status"] = "Failed" if states - {Phase.SUCCEEDED, *Skip} else overall
            for task in self._final.values():
                self._examine(task, set())
        if self._request == "Cancelled":
            self._act(self._final, Skip.STOPPING, BY_CANCELLATION)
        elif is_late:
            self._act(self._final, Skip.TIMEOUT if self._is_late else Skip.FINALLY_TIMEOUT, BY_TIMEOUT)
        else:
            self._act(self._final, None, "")

    def _examine(self, task: _Task, parents: set[Phase | Skip]) -> None:
        """Compute the state of a pipeline task whose dependencies have finished, and expose its results as variables.

        ``parents`` holds the states of those dependencies, which decide whether the task is skipped.
        """
        try:
            if not task.present and (skip := self._skip(task.spec, parents)):
                task.state = skip
                return
            task.wanted = children_of(self._run, task.spec, self._variables)
        except RunError as problem:
            task.state = Phase.INVALID
            self._problems.append(problem)
            return
        if not task.wanted:
            task.state = Skip.EMPTY_MATRIX
        elif not task.absent and all(map(is_done, task.present)):
            task.state = self._outcome(task)
            self._publish(task)

    def _skip(self, spec: JSONObject, parents: set[Phase | Skip]) -> Skip | None:
        if parents & {Phase.FAILED, Phase.CANCELLED, Phase.INVALID, Skip.STOPPING}:
            return _REQUESTED.get(self._request, Skip.STOPPING)
        if parents & (set(Skip) - {Skip.WHEN}):
            return Skip.PARENT
        missing = [name for name in task_variables(spec) if look_up(name, self._variables) is None]
        decidable = (when for when in spec.get("when", ()) if not set(names_in(when)) & set(missing))
        if not all(holds(when, self._variables) for when in decidable):
            return Skip.WHEN
        if not missing:
            return None
        is_excused = any(self._main[name.split(".")[1]].state == Skip.WHEN for name in missing)
        if is_excused or spec["name"] in self._final or self._continues(spec):
            return Skip.RESULTS
        raise RunError(f"task {spec['name']!r} uses $({missing[0]}), which was not produced")

    def _continues(self, spec: JSONObject) -> bool:
        return bool(substitute(spec.get("onError"), self._variables) == "continue")

    def _outcome(self, task: _Task) -> Phase:
        failed = [child for child in task.present if not has_succeeded(child)]
        if not failed:
            return Phase.CANCELLED if task.absent else Phase.SUCCEEDED
        if any(child["spec"].get("statusMessage") == BY_TIMEOUT for child in failed):
            return Phase.FAILED
        if any(condition_of(child)["reason"].endswith("Cancelled") for child in failed):
            return Phase.CANCELLED
        return Phase.IGNORED if self._continues(task.spec) else Phase.FAILED

    def _publish(self, task: _Task) -> None:
        """Expose a task's results as variables for later tasks.

        A matrix's string results become arrays, in the order of its combinations.
        """
        present = {child["metadata"]["name"]: values_of(child["status"].get("results")) for child in task.present}
        results = [present[child["metadata"]["name"]] for child in task.wanted]
        found = {f"results.{name}": value for name, value in results[0].items()}
        if task.spec.get("matrix"):
            found = {"matrix.length": str(len(results))}
            for name in {name for result in results for name in result}:
                values = [value for result in results if isinstance(value := result.get(name), str)]
                found |= {f"results.{name}": values, f"matrix.{name}.length": str(len(values))}
        for group in ("tasks", "finally") if task.spec["name"] in self._final else ("tasks",):
            self._variables |= {f"{group}.{task.spec['name']}.{name}": value for name, value in found.items()}

    def _act(self, tasks: dict[str, _Task], halt: Skip | None, cause: str) -> None:
        """Plan the creation of child runs for the pipeline tasks that are ready.

        If ``halt`` is set, unstarted tasks are skipped for that reason instead. If the cancellation ``cause`` is not
        empty either, running child runs are cancelled.
        """
        for task in (task for task in tasks.values() if task.state == Phase.INCOMPLETE):
            running = [child for child in task.present if not is_done(child)]
            if halt is None:
                self.create += [{key: child[key] for key in ("kind", "metadata", "spec")} for child in task.absent]
                continue
            if not running:
                task.state = self._outcome(task) if task.present else halt
            absent = task.absent
            task.wanted = [child for child in task.wanted if child not in absent]
            self.cancel += [(child, cause) for child in running if cause]

    def _report(self) -> None:
        tasks = self._main | self._final
        self._status["childReferences"], self._status["skippedTasks"] = [], []
        for name, task in tasks.items():
            is_decided = (
                task.spec.get("when") and task.state != Phase.INVALID and (task.wanted or task.state == Skip.WHEN)
            )
            when = {"whenExpressions": substitute(task.spec["when"], self._variables)} if is_decided else {}
            if isinstance(task.state, Skip):
                self._status["skippedTasks"].append({"name": name, "reason": task.state.value, **when})
            for child in task.wanted:
                place = {"apiVersion": TASKRUNS.api_version, "kind": child["kind"], "name": child["metadata"]["name"]}
                shown = {"displayName": child["displayName"]} if child["displayName"] else {}
                self._status["childReferences"].append({**place, "pipelineTaskName": name, **shown, **when})
        succeeded, reason, message = self._verdict(Counter(task.state for task in tasks.values()))
        if succeeded is not None and (lost := self._record_results(tasks)) and succeeded:
            succeeded, reason, message = (
                False,
                "CouldntGetPipelineResult",
                f"the results {lost} refer to results that were not produced",
            )
        mark(self._run, succeeded, reason, message, self._now)

    def _verdict(self, count: Counter[Phase | Skip]) -> tuple[bool | None, str, str]:
        subject, summary = f'PipelineRun "{self._run["metadata"]["name"]}"', _summary(count)
        if self._request == "Cancelled":
            return False, "Cancelled", f"{subject} was cancelled"
        if self._is_late:
            return False, "PipelineRunTimeout", f'{subject} failed to finish within "{self._timeouts["pipeline"]}"'
        if count[Phase.INCOMPLETE]:
            if self._are_tasks_late and self._final:
                return None, "PipelineRunTimeoutRunningFinally", summary
            is_stopping = count[Phase.CANCELLED] or (count[Phase.FAILED] and not self._final)
            return (
                None,
                self._request.replace("Run", "Running") or ("PipelineRunStopping" if is_stopping else "Running"),
                summary,
            )
        if self._are_tasks_late:
            return False, "PipelineRunTimeout", f"{subject} failed due to tasks failed to finish within their timeout"
        if self._problems:
            first = self._problems[0]
            return (
                False,
                first.reason or "PipelineValidationFailed",
                f"{summary}, Failed Validation: {len(self._problems)} ({first})",
            )
        if count[Phase.FAILED] or count[Skip.FINALLY_TIMEOUT]:
            return False, "Failed", summary
        if self._request or count[Phase.CANCELLED]:
            return False, "Cancelled", f"{subject} was cancelled" if self._request else summary
        return True, "Completed" if self._status["skippedTasks"] else "Succeeded", summary

    def _record_results(self, tasks: dict[str, _Task]) -> list[str]:
        """Write the pipeline's results to the PipelineRun's status, omitting those that need a missing task result.

        Return the names of the results that are omitted although the task that they need succeeded.
        """
        self._status["results"], lost = [], []
        excused = {name for name, task in tasks.items() if task.state != Phase.SUCCEEDED}
        for result in self._pipeline.get("results", ()):
            missing = {name.split(".")[1] for name in names_in(result) if look_up(name, self._variables) is None}
            if not missing:
                self._status["results"].append(
                    {"name": result["name"], "value": substitute_value(as_value(result["value"]), self._variables)}
                )
            elif missing - excused:
                lost.append(result["name"])
        return lost


def _summary(count: Counter[Phase | Skip]) -> str:
    failed, cancelled = count[Phase.FAILED] + count[Phase.IGNORED], count[Phase.CANCELLED]
    ignored = f" (Ignored: {count[Phase.IGNORED]})" if count[Phase.IGNORED] else ""
    incomplete = f", Incomplete: {count[Phase.INCOMPLETE]}" if count[Phase.INCOMPLETE] else ""
    completed, skipped = count[Phase.SUCCEEDED] + failed + cancelled, sum(count[reason] for reason in Skip)
    return (
        f"Tasks Completed: {completed} (Failed: {failed}{ignored}, Cancelled {cancelled}){incomplete}, Skipped: "
        f"{skipped}"
    )
