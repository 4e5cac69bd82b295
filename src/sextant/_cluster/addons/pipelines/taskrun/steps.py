"""Expands a task for execution: step actions, the step template, parameters and paths."""

import hashlib
from typing import Any

from sextant._cluster.addons.pipelines.model.params import as_value, bind, declared_type, holds, values_of
from sextant._cluster.addons.pipelines.model.runs import RunError, by_name, child_name, definition_name, with_claims
from sextant._cluster.addons.pipelines.model.variables import (
    VARIABLE,
    Value,
    Variables,
    look_up,
    name_of,
    names_in,
    substitute,
)
from sextant._shared.foundation.formats.jsonio import JSONObject

RESULTS, STEPS, CREDENTIALS = "/tekton/results", "/tekton/steps", "/tekton/creds"
_MERGED_BY = {"env": "name", "volumeMounts": "mountPath", "volumeDevices": "devicePath", "volumes": "name"}


def pod_name(run: JSONObject) -> str:
    retries = len(run["status"].get("retriesStatus", ()))
    return child_name(f"{run['metadata']['name']}-pod" + (f"-retry{retries}" if retries else ""))


def container_name(step: JSONObject) -> str:
    return child_name(f"step-{step['name']}")


def step_directory(name: str) -> str:
    return f"{STEPS}/step-{name}"


def step_results_in(document: Any) -> list[str]:
    """Return the ``$(steps.NAME.results.*)`` references in a document. Their values are known only inside the pod."""
    return [name for name in names_in(document, "steps.") if name.count(".") > 2 and name.split(".")[2] == "results"]


def merged(base: JSONObject, over: JSONObject) -> JSONObject:
    """Merge a step over its step template, or one pod template over another. Fields of ``over`` take precedence."""
    whole = base | over
    for key in base.keys() & over.keys():
        if key in _MERGED_BY and isinstance(base[key], list):
            whole[key] = list({entry.get(_MERGED_BY[key]): entry for entry in (*base[key], *over[key])}.values())
        elif isinstance(base[key], dict) and isinstance(over[key], dict):
            whole[key] = merged(base[key], over[key])
    return whole


def with_action(step: JSONObject, action: JSONObject, outer: Variables) -> JSONObject:
    """Return ``step`` with the StepAction ``action`` that it refers to inlined.

    The step's parameter values may be references to variables of any type; ``outer`` holds the enclosing task's
    variables.
    """
    declared, given = by_name(action.get("params")), values_of(step.get("params"))
    if extra := sorted(given.keys() - declared.keys()):
        raise RunError(f"extra params passed by step to StepAction: {extra}")
    aliases = {}
    for name, value in given.items():
        if declared_type(declared[name]) != "string" and isinstance(value, str) and (use := VARIABLE.fullmatch(value)):
            aliases[name] = name_of(use)
    plain = {name: value for name, value in given.items() if name not in aliases}
    variables = bind((one for name, one in declared.items() if name not in aliases), plain, {})
    for name, alias in aliases.items():
        if alias in outer and isinstance(default := as_value(declared[name].get("default")), dict):
            variables |= {
                f"params.{name}.{key}": value
                for key, value in default.items()
                if look_up(f"{alias}.{key}", outer) is None
            }
    body = {key: value for key, value in action.items() if key not in ("params", "description")}
    own = {key: value for key, value in step.items() if key not in ("params", "ref")}
    return merged(own, substitute(body, variables, {f"params.{name}": alias for name, alias in aliases.items()}))


class Attempt:
    """One attempt of a TaskRun, with its task resolved and expanded.

    A step's ``when`` keeps only the expressions that must be evaluated inside the pod.
    """

    def __init__(self, run: JSONObject) -> None:
        spec, task = run["spec"], run["status"]["taskSpec"]
        self.run = run
        self.number = len(run["status"].get("retriesStatus", ()))
        self.pod_name = pod_name(run)
        self.results: list[JSONObject] = task.get("results", [])
        steps, declared, given = _named(task["steps"]), task.get("params", ()), values_of(spec.get("params"))
        context = self._context(steps)
        early = bind(declared, given, context)
        bindings, self.claims = with_claims(run, substitute(spec.get("workspaces", []), early))
        self.bindings = by_name(bindings)
        self.workspaces = self._workspaces(substitute(task.get("workspaces", []), early))
        variables = bind(declared, given, context | self._workspace_variables())
        self.pod_template: JSONObject = substitute(spec.get("podTemplate", {}), variables)
        self.volumes: list[JSONObject] = substitute(task.get("volumes", []), variables)
        self.sidecars = [
            self._filled(container, variables)
            for container in _overridden(_named(task.get("sidecars", [])), spec.get("sidecarSpecs"))
        ]
        self.all_steps = _overridden(
            [merged(task.get("stepTemplate", {}), step) for step in steps], spec.get("stepSpecs")
        )
        self.steps = [
            self._filled(
                all_step | {"when": [when for when in all_step.get("when", ()) if step_results_in(when)]}, variables
            )
            for all_step in self.all_steps
            if all(holds(when, variables) for when in all_step.get("when", ()) if not step_results_in(when))
        ]

    def volume_name(self, workspace: str) -> str:
        """Return a workspace's volume name. Workspaces on the same claim share one volume."""
        claim = self.bindings[workspace].get("persistentVolumeClaim")
        return "ws-" + hashlib.sha256(str(claim or workspace).encode()).hexdigest()[:8]

    def _context(self, steps: list[JSONObject]) -> dict[str, Value]:
        return {
            **{f"context.taskRun.{key}": self.run["metadata"][key] for key in ("name", "namespace", "uid")},
            **{f"results.{result['name']}.path": f"{RESULTS}/{result['name']}" for result in self.results},
            **{
                f"steps.step-{step['name']}.exitCode.path": f"{step_directory(step['name'])}/exitCode" for step in steps
            },
            "context.task.name": definition_name(self.run),
            "context.task.retry-count": str(self.number),
            "credentials.path": CREDENTIALS,
        }

    def _workspaces(self, declarations: list[JSONObject]) -> dict[str, JSONObject]:
        declared = by_name(declarations)
        for name in self.bindings:
            if name not in declared and "taskSpec" not in self.run["spec"]:
                raise RunError(f"workspace binding {name!r} does not match any declared workspace")
            declared.setdefault(name, {"name": name})
        for name, one in declared.items():
            if name not in self.bindings and not one.get("optional"):
                raise RunError(f"declared workspace {name!r} is required but has not been bound")
            one["mountPath"] = one.get("mountPath") or f"/workspace/{name}"
        return declared

    def _workspace_variables(self) -> dict[str, Value]:
        variables: dict[str, Value] = {}
        for name, one in self.workspaces.items():
            facts = {"bound": "false", "path": "", "claim": "", "volume": ""}
            if binding := self.bindings.get(name):
                claim = binding.get("persistentVolumeClaim", {}).get("claimName", "")
                facts = {"bound": "true", "path": one["mountPath"], "claim": claim, "volume": self.volume_name(name)}
            variables |= {f"workspaces.{name}.{key}": value for key, value in facts.items()}
        return variables

    def _filled(self, step: JSONObject, variables: Variables) -> JSONObject:
        own = {
            f"step.results.{name}.path": f"{step_directory(step['name'])}/results/{name}"
            for name in by_name(step.get("results"))
        }
        for name, use in by_name(step.get("workspaces")).items():
            if name not in self.workspaces:
                raise RunError(f"step {step['name']!r} uses the undefined workspace {name!r}")
            if use.get("mountPath") and name in self.bindings:
                own[f"workspaces.{name}.path"] = substitute(use["mountPath"], variables)
        filled: JSONObject = substitute(step, {**variables, **own})
        if brought := set(step_results_in(filled)) - set(step_results_in(step)):
            raise RunError(f"step {step['name']!r}: the value of a param may not refer to $({min(brought)})")
        return filled


def _named(containers: list[JSONObject]) -> list[JSONObject]:
    return [one | {"name": one.get("name") or f"unnamed-{index}"} for index, one in enumerate(containers)]


def _overridden(containers: list[JSONObject], overrides: list[JSONObject] | None) -> list[JSONObject]:
    named = by_name(overrides)
    if unknown := sorted(named.keys() - by_name(containers).keys()):
        raise RunError(f"stepSpecs or sidecarSpecs name {unknown[0]!r}, which the task does not have")
    return [merged(container, named.get(container["name"], {})) for container in containers]
