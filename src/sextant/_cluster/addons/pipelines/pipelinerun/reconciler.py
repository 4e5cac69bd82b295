"""The PipelineRun reconciler: validates a run before anything starts, then executes its plan."""

import math
import re

from sextant._cluster.addons.pipelines.cluster import Cluster
from sextant._cluster.addons.pipelines.model.kinds import KINDS, PIPELINERUNS, PIPELINES, TASKRUNS, TASKS
from sextant._cluster.addons.pipelines.model.runs import RunError, by_name, is_done, mark, with_claims
from sextant._cluster.addons.pipelines.model.validation import (
    check_pipeline,
    check_run,
    is_pipeline,
    passed_params,
    task_variables,
)
from sextant._cluster.addons.pipelines.model.variables import Variables, substitute
from sextant._cluster.addons.pipelines.pipelinerun.plan import (
    BY_CANCELLATION,
    Plan,
    pipeline_variables,
    requested_status,
)
from sextant._cluster.addons.pipelines.pipelinerun.queue import BY_GROUP, groups_of, run_ahead, take_position
from sextant._cluster.addons.pipelines.resolution import resolve
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS

_RESULT = re.compile(r"tasks\.[^.]+\.results\.")
_QUEUE_POLL_SECONDS = 1.0


class PipelineRunReconciler:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    async def step(self, run: JSONObject) -> float:
        try:
            return await self._proceed(run)
        except RunError as problem:
            for child in self._cluster.children_of(run):
                await self._cancel(child, BY_CANCELLATION)
            mark(run, False, problem.reason or "PipelineValidationFailed", str(problem), self._cluster.now())
            return math.inf

    async def _proceed(self, run: JSONObject) -> float:
        status, now = run["status"], self._cluster.now()
        if "pipelineSpec" not in status:
            if requested_status(run) == "Cancelled":
                raise RunError(f'PipelineRun "{run["metadata"]["name"]}" was cancelled', "Cancelled")
            if ahead := self._run_ahead(run):
                del status["startTime"]  # waiting does not count towards the timeout
                mark(run, None, "Queued", f"waiting for {ahead}, an earlier run of its concurrency group", now)
                return now + _QUEUE_POLL_SECONDS
            status["pipelineSpec"] = await self._resolve(run)
            mark(run, None, "Started", "", now)
            return now
        children = self._cluster.children_of(run)
        plan = Plan(run, children, now)
        for child, cause in plan.cancel:
            await self._cancel(child, cause)
        if plan.create and not children:
            bindings = substitute(run["spec"].get("workspaces", []), pipeline_variables(run, status["pipelineSpec"]))
            for claim in with_claims(run, bindings)[1]:
                await self._cluster.create(PERSISTENTVOLUMECLAIMS, claim, "CouldntCreateWorkspacePVC")
        for child in plan.create:
            await self._cluster.create(KINDS[child["kind"]], child, "CreateRunFailed")
        return plan.wake

    def _run_ahead(self, run: JSONObject) -> str:
        if run["spec"].get("status") or not (groups := groups_of(run)):
            return ""
        take_position(run)
        return run_ahead(run, self._cluster.caches[PIPELINERUNS].store.by_index(BY_GROUP, groups[0]))

    async def _cancel(self, child: JSONObject, cause: str) -> None:
        resource = KINDS[child["kind"]]
        change = (
            {"status": "TaskRunCancelled", "statusMessage": cause} if resource == TASKRUNS else {"status": "Cancelled"}
        )
        if not is_done(child) and child["spec"].get("status") != change["status"]:
            await self._cluster.patch(resource, child, {"spec": change})

    async def _resolve(self, run: JSONObject) -> JSONObject:
        check_run(run)
        pipeline: JSONObject = run["spec"].get("pipelineSpec", {})
        if "pipelineRef" in run["spec"]:
            reference = substitute(run["spec"]["pipelineRef"], pipeline_variables(run, {}))
            pipeline = (await resolve(self._cluster, run, PIPELINES, reference, "CouldntGetPipeline")).record_in(run)
            check_pipeline(pipeline)
        variables, tasks = (
            pipeline_variables(run, pipeline),
            by_name([*pipeline["tasks"], *pipeline.get("finally", ())]),
        )
        _check_bindings(run, pipeline, tasks)
        definitions = {
            name: await self._definition(run, one, variables) for name, one in tasks.items() if not is_pipeline(one)
        }
        for name, task in tasks.items():
            for _, producer, _, result in (
                variable.split(".", 3) for variable in task_variables(task) if _RESULT.match(variable)
            ):
                declared = by_name(definitions.get(producer, {}).get("results"))
                if producer in definitions and not {result, result.rpartition(".")[0]} & declared.keys():
                    raise RunError(
                        f"task {name!r} uses the result {result!r}, which {producer!r} does not declare",
                        "InvalidTaskResultReference",
                    )
        return pipeline

    async def _definition(self, run: JSONObject, task: JSONObject, variables: Variables) -> JSONObject:
        spec: JSONObject = task.get("taskSpec", {})
        if "taskRef" in task:
            spec = (
                await resolve(self._cluster, run, TASKS, substitute(task["taskRef"], variables), "CouldntGetTask")
            ).document["spec"]
            if missing := {param["name"] for param in spec.get("params", ()) if "default" not in param} - passed_params(
                task
            ):
                raise RunError(
                    f"task {task['name']!r}: missing values for the params {sorted(missing)}, which have no default"
                )
        return spec


def _check_bindings(run: JSONObject, pipeline: JSONObject, tasks: dict[str, JSONObject]) -> None:
    declared, bound = by_name(pipeline.get("workspaces")), by_name(run["spec"].get("workspaces"))
    used = {use.get("workspace") or use["name"] for task in tasks.values() for use in task.get("workspaces", ())}
    for name in sorted((used | declared.keys()) - bound.keys()):
        if not declared.get(name, {}).get("optional"):
            raise RunError(
                f"pipeline requires workspace with name {name!r} be provided by pipelinerun", "InvalidWorkspaceBindings"
            )
    for task_run_spec in run["spec"].get("taskRunSpecs", ()):
        if task_run_spec["pipelineTaskName"] not in tasks:
            raise RunError(
                f"taskRunSpecs name {task_run_spec['pipelineTaskName']!r}, which the pipeline does not have",
                "InvalidTaskRunSpecs",
            )
