"""Validation of tasks, pipelines and runs beyond their schemas. Each check raises ``RunError``."""

import graphlib
import re
from collections import Counter
from collections.abc import Collection, Iterable
from typing import Any

from sextant._cluster.addons.pipelines.model.kinds import VOLUME_SOURCES
from sextant._cluster.addons.pipelines.model.runs import DEFAULT_TIMEOUT, RunError, by_name, seconds_of
from sextant._cluster.addons.pipelines.model.variables import VARIABLE, names_in
from sextant._shared.foundation.formats.jsonio import JSONObject

MAX_STEPS = 100
_LABEL = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_NAME = re.compile(r"[A-Za-z0-9_][-A-Za-z0-9_.]{0,200}")
_CEL_STRING = re.compile(
    r"""(?P<raw>[rR][bB]?(?P<end>'{3}|"{3}|'|").*?(?:(?P=end)|\Z)|//[^\n]*)"""
    r"""|(?P<quote>'{3}|"{3}|'|")(?:\\.?|[^\\])*?(?:(?P=quote)|\Z)""",
    re.DOTALL,
)


def check_task(spec: JSONObject, inherited: Collection[str] = ()) -> None:
    """Validate a task. ``inherited`` names the parameters that an embedded task may use without declaring them."""
    steps, sidecars = spec.get("steps", []), spec.get("sidecars", [])
    if not 0 < len(steps) <= MAX_STEPS:
        raise RunError(f"steps: expected 1 to {MAX_STEPS}, got {len(steps)}")
    _check_declarations(spec)
    _check_params_known([*map(_checked_fields, steps)], [*by_name(spec.get("params")), *inherited])
    for group, containers in (("steps", steps), ("sidecars", sidecars)):
        _check_names((container for container in containers if container.get("name")), group, _LABEL)
        for index, one in enumerate(containers):
            _check_step(one, f"{group}[{index}]", spec.get("stepTemplate", {}) if group == "steps" else {})


def _checked_fields(step: JSONObject) -> list[Any]:
    """Return the parts of a step in which Tekton refuses an undeclared parameter."""
    fields = ("name", "image", "workingDir", "script", "command", "args", "volumeMounts", "onError")
    return [*map(step.get, fields), *(variable.get("value") for variable in step.get("env", ()))]


def undeclared_params(document: Any, params: Iterable[str]) -> list[str]:
    """Return the ``params.*`` variables in ``document`` that are not among ``params``."""
    known = {f"params.{name}" for name in params}
    return [name for name in names_in(document, "params.") if known.isdisjoint((name, name.rpartition(".")[0]))]


def _check_step(step: JSONObject, place: str, template: JSONObject) -> None:
    if "ref" in step:
        if own := [
            key for key in ("image", "command", "args", "script", "env", "results", "volumeMounts") if key in step
        ]:
            raise RunError(f"{place}: {own[0]} cannot be used with ref")
    elif not (step.get("image") or template.get("image")):
        raise RunError(f"{place}: missing field image")
    if step.get("script") and step.get("command"):
        raise RunError(f"{place}: script cannot be used with command")
    if any(name.endswith("artifacts.path") for name in names_in(step)):
        raise RunError(f"{place}: artifacts are not supported; use results")
    _check_names(step.get("results", ()), f"{place}.results")
    _check_control(step, place)


def _check_control(part: JSONObject, place: str) -> None:
    seconds_of(part.get("timeout", 0))
    if (on_error := part.get("onError", "")) not in ("", "continue", "stopAndFail") and not any(names_in(on_error)):
        raise RunError(f"{place}.onError: {on_error!r} is neither continue nor stopAndFail")
    for when in part.get("when", ()):
        if bool(when.get("cel")) == bool(when.get("operator") and when.get("values")):
            raise RunError(f"{place}.when: expected either cel, or input, operator and values")
        # only in a string with escapes can a value be kept from becoming part of the expression
        marked = VARIABLE.sub("$(a.variable)", when.get("cel", ""))
        if any(names_in(_CEL_STRING.sub(r"\g<raw>", marked))):
            raise RunError(f"{place}.when: in CEL {when['cel']!r:.200} each variable must stand in plain quotes")


def check_pipeline(spec: JSONObject, inherited: Collection[str] = ()) -> None:
    tasks, closing = by_name(spec.get("tasks")), spec.get("finally", [])
    if not tasks:
        raise RunError("tasks: expected at least one")
    _check_declarations(spec)
    _check_names([*spec["tasks"], *closing], "tasks", _LABEL)
    params = [*by_name(spec.get("params")), *inherited]
    for task in (*tasks.values(), *closing):
        place = f"task {task['name']!r}"
        _check_one_of(task, ("taskRef", "taskSpec", "pipelineRef", "pipelineSpec"), place)
        _check_control(task, place)
        _check_names([*task.get("params", ()), *task.get("matrix", {}).get("params", ())], f"{place}: params")
        _check_params_known([_passed(task), task.get("when"), task.get("workspaces")], params)
        if "taskSpec" in task:
            check_task(task["taskSpec"], [*params, *passed_params(task)])
        if task.get("retries") and is_pipeline(task):
            raise RunError(f"{place}: a pipeline cannot have retries")
        if unknown := sorted(dependencies(task) - tasks.keys()):
            raise RunError(
                f"{place} depends on {unknown[0]!r}, which is not among the pipeline's tasks", "PipelineInvalidGraph"
            )
        if task["name"] not in tasks and task.get("runAfter"):
            raise RunError(f"{place}: no runAfter is allowed under finally")
        if task["name"] in tasks and any(name.count(".") < 3 for name in task_variables(task)):
            raise RunError(f"{place}: only tasks under finally can use the status of others")
    if empty := [result["name"] for result in spec.get("results", ()) if "value" not in result]:
        raise RunError(f"result {empty[0]!r} has no value")
    in_order(spec["tasks"])


def check_run(run: JSONObject) -> None:
    spec, what = run["spec"], run["kind"].removesuffix("Run").lower()
    if len(run["metadata"].get("name", "")) > 63:
        raise RunError("metadata.name: must be no more than 63 characters")
    _check_one_of(spec, (f"{what}Ref", f"{what}Spec"), "spec")
    _check_declarations(spec)
    for binding in spec.get("workspaces", ()):
        _check_one_of(binding, VOLUME_SOURCES, f"workspace {binding['name']!r}")
    for part in (spec, *spec.get("taskRunSpecs", ())):
        seconds_of(part.get("timeout", 0))
    timeouts = {
        name: seconds_of(text) for name, text in ({"pipeline": DEFAULT_TIMEOUT} | spec.get("timeouts", {})).items()
    }
    if timeouts.pop("pipeline") < sum(timeouts.values()):
        raise RunError("timeouts: tasks and finally together should be <= pipeline, which is 1h by default")
    if f"{what}Spec" in spec:
        (check_task if what == "task" else check_pipeline)(spec[f"{what}Spec"], by_name(spec.get("params")))


def is_pipeline(task: JSONObject) -> bool:
    return "pipelineRef" in task or "pipelineSpec" in task


def passed_params(task: JSONObject) -> set[str]:
    return set(by_name(_passed(task)))


def _passed(task: JSONObject) -> list[JSONObject]:
    matrix = task.get("matrix", {})
    return [param for part in (task, matrix, *matrix.get("include", ())) for param in part.get("params", ())]


def task_variables(task: JSONObject) -> list[str]:
    """Return the ``$(tasks.*)`` variables that a pipeline task refers to, except those inside an embedded pipeline."""
    return list(names_in(task | {"pipelineSpec": None, "displayName": None}, "tasks."))


def dependencies(task: JSONObject) -> set[str]:
    return {*task.get("runAfter", ()), *(name.split(".")[1] for name in task_variables(task) if name != "tasks.status")}


def in_order(tasks: list[JSONObject]) -> list[JSONObject]:
    """Sort pipeline tasks topologically, so that each follows its dependencies."""
    named = by_name(tasks)
    try:
        return [
            named[name]
            for name in graphlib.TopologicalSorter(
                {task["name"]: sorted(dependencies(task)) for task in tasks}
            ).static_order()
        ]
    except graphlib.CycleError as problem:
        raise RunError(f"cycle detected: {' -> '.join(problem.args[1])}", "PipelineInvalidGraph") from problem


def _check_declarations(spec: JSONObject) -> None:
    if spec.get("resources"):
        raise RunError("resources: Tekton has removed PipelineResources; use workspaces, params and results")
    for group in ("params", "results", "workspaces"):
        _check_names(spec.get(group, ()), group)


def _check_names(items: Iterable[JSONObject], place: str, form: re.Pattern[str] = _NAME) -> None:
    for name, count in Counter(item["name"] for item in items).items():
        if count > 1:
            raise RunError(f"{place}: the name {name!r} appears more than once")
        if not form.fullmatch(name):
            raise RunError(f"{place}: the name {name!r} must match {form.pattern}")


def _check_one_of(part: JSONObject, keys: tuple[str, ...], place: str) -> None:
    if sum(key in part for key in keys) != 1:
        raise RunError(f"{place}: expected exactly one of {', '.join(keys)}")


def _check_params_known(document: Any, params: Iterable[str]) -> None:
    if names := undeclared_params(document, params):
        raise RunError(f"non-existent variable $({names[0]})")
