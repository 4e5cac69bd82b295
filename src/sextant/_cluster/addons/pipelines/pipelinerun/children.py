"""Builds the child runs of a pipeline task."""

from sextant._cluster.addons.pipelines.model.params import as_pairs, values_of
from sextant._cluster.addons.pipelines.model.runs import (
    ON_ERROR,
    RunError,
    by_name,
    child_metadata,
    child_name,
    definition_name,
    with_claims,
)
from sextant._cluster.addons.pipelines.model.validation import is_pipeline
from sextant._cluster.addons.pipelines.model.variables import Variables, names_in, substitute
from sextant._cluster.addons.pipelines.pipelinerun.matrix import combinations
from sextant._cluster.addons.pipelines.taskrun.steps import merged
from sextant._shared.foundation.formats.jsonio import JSONObject

MAX_NESTING = 5
_PARENTS = "tekton.dev/parentPipelines"


def children_of(run: JSONObject, task: JSONObject, variables: Variables) -> list[JSONObject]:
    """Build the child runs of a pipeline task, one for each matrix combination.

    Each also has a top-level ``displayName`` key.
    """
    variables = {**variables, "context.pipelineTask.retries": str(task.get("retries", 0))}
    filled = substitute(
        {key: value for key, value in task.items() if key not in ("taskSpec", "pipelineSpec", "displayName")}, variables
    )
    override: JSONObject = next(
        (
            task_run_spec
            for task_run_spec in run["spec"].get("taskRunSpecs", ())
            if task_run_spec["pipelineTaskName"] == task["name"]
        ),
        {},
    )
    definition = _definition(task, filled, variables)
    own = definition.get("taskSpec", {}).pop("metadata", {})
    passed = _propagated(task, variables)
    for key, value in values_of(filled.get("params")).items():
        passed[key] = passed[key] | value if isinstance(passed.get(key), dict) and isinstance(value, dict) else value
    common = definition | {"workspaces": _workspaces(run, task | filled, variables)}
    children = []
    for index, combination in enumerate(combinations(filled.get("matrix", {}))):
        params = passed | combination
        inside = {**variables, **{f"params.{name}": value for name, value in params.items()}}
        settings = substitute(merged(run["spec"].get("taskRunTemplate", {}), override), inside)
        name = f"{run['metadata']['name']}-{task['name']}" + (f"-{index}" if task.get("matrix") else "")
        children.append(
            {
                "kind": "PipelineRun" if is_pipeline(task) else "TaskRun",
                "displayName": str(substitute(task.get("displayName", ""), inside)),
                "metadata": child_metadata(
                    run, name, own, settings.get("metadata", {}), _membership(run, task | filled)
                ),
                "spec": common | {"params": as_pairs(params)} | _execution(task, settings),
            }
        )
    return children


def _definition(task: JSONObject, filled: JSONObject, variables: Variables) -> JSONObject:
    """Return the fields that tell a child run which task or pipeline to run, such as ``taskRef``.

    ``filled`` is the pipeline task ``task`` after variable substitution. An embedded ``taskSpec`` gets context and
    results substituted, but not parameters.
    """
    if "taskSpec" not in task:
        return {
            key: value for key, value in (task | filled).items() if key in ("taskRef", "pipelineRef", "pipelineSpec")
        }
    spec = substitute(
        task["taskSpec"], {name: value for name, value in variables.items() if name.startswith(("context.", "tasks."))}
    )
    if brought := set(names_in(spec, "params.")) - set(names_in(task["taskSpec"], "params.")):
        raise RunError(f"task {task['name']!r}: a result that is put into a task may not refer to $({min(brought)})")
    return {"taskSpec": spec | {"metadata": substitute(task["taskSpec"].get("metadata", {}), variables)}}


def _propagated(task: JSONObject, variables: Variables) -> JSONObject:
    embedded = task.get("taskSpec") or task.get("pipelineSpec") or {}
    used = {whole for name in names_in(embedded, "params.") for whole in (name, name.rpartition(".")[0])}
    return {name.removeprefix("params."): variables[name] for name in sorted(used) if name in variables}


def _workspaces(run: JSONObject, task: JSONObject, variables: Variables) -> list[JSONObject]:
    bound = by_name(with_claims(run, substitute(run["spec"].get("workspaces", []), variables))[0])
    mentioned = (name.split(".")[1] for name in names_in(task.get("taskSpec"), "workspaces."))
    uses = {name: {"name": name} for name in mentioned} | by_name(task.get("workspaces"))
    found = []
    for name, use in uses.items():
        if binding := bound.get(use.get("workspace") or name):
            path = "/".join(filter(None, (binding.get("subPath"), use.get("subPath"))))
            found.append(binding | {"name": name} | ({"subPath": path} if path else {}))
    return found


def _execution(task: JSONObject, settings: JSONObject) -> JSONObject:
    """Return a child run's execution settings, such as its timeout, service account and pod template.

    ``settings`` holds what the PipelineRun specifies for this pipeline task. If the task has no timeout, only the
    pipeline's applies.
    """
    timeout = settings.get("timeout", task.get("timeout", "0s"))
    if is_pipeline(task):
        template = {key: settings[key] for key in ("serviceAccountName", "podTemplate") if key in settings}
        return {"timeouts": {"pipeline": timeout}, "taskRunTemplate": template}
    rest = {key: value for key, value in settings.items() if key not in ("pipelineTaskName", "metadata")}
    return rest | {"timeout": timeout, "retries": task.get("retries", 0)}


def _membership(run: JSONObject, task: JSONObject) -> JSONObject:
    labels = {
        "pipeline": child_name(definition_name(run)),
        "pipelineRun": run["metadata"]["name"],
        "pipelineRunUID": run["metadata"]["uid"],
        "pipelineTask": task["name"],
        "memberOf": "finally" if task["name"] in by_name(run["status"]["pipelineSpec"].get("finally")) else "tasks",
    }
    annotations = {ON_ERROR: task.get("onError") or "stopAndFail"}
    if is_pipeline(task):
        annotations[_PARENTS] = f"{(run['metadata'].get('annotations') or {}).get(_PARENTS, '')}/{definition_name(run)}"
        if annotations[_PARENTS].count("/") > MAX_NESTING:
            raise RunError(f"pipelines are nested more than {MAX_NESTING} deep: {annotations[_PARENTS]}")
    return {"labels": {f"tekton.dev/{key}": value for key, value in labels.items()}, "annotations": annotations}
