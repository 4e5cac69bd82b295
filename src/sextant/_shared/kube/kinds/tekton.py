"""Conversion between Tekton's ``v1beta1`` and ``v1``, which the API server does in place of Tekton's webhook."""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject

V1 = "tekton.dev/v1"
V1BETA1 = "tekton.dev/v1beta1"
_RESULTS = {"TaskRun": "taskResults", "PipelineRun": "pipelineResults"}
OVERRIDES = {"stepOverrides": "stepSpecs", "sidecarOverrides": "sidecarSpecs"}
OF_TASK_RUN_SPEC = {"taskServiceAccountName": "serviceAccountName", "taskPodTemplate": "podTemplate", **OVERRIDES}
_OF_PIPELINE_RUN = {
    "serviceAccountName": ("taskRunTemplate", "serviceAccountName"),
    "podTemplate": ("taskRunTemplate", "podTemplate"),
    "timeout": ("timeouts", "pipeline"),
}
REMOVED_FROM_STEPS = (
    *("lifecycle", "livenessProbe", "readinessProbe", "startupProbe", "ports"),
    *("stdin", "stdinOnce", "terminationMessagePath", "terminationMessagePolicy", "tty"),
)


def is_own_definition(crd: JSONObject) -> bool:
    """Whether a CRD is Sextant's. Tekton's, applied over a stored one, adds its release label and leaves Sextant's."""
    labels = crd["metadata"].get("labels") or {}
    is_labelled = labels.get("app.kubernetes.io/managed-by") == "sextant-pipelines"
    return is_labelled and not any(key.endswith(".tekton.dev/release") for key in labels)


class V1Beta1Converter:
    """Converts whole objects. A run's results are served under the names of both versions."""

    is_trivial = False

    async def to_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]:
        converted = [deepcopy(obj) | {"apiVersion": V1} for obj in objects]
        for obj in converted:
            for spec in _objects(obj.get("spec")):
                convert(obj["kind"], spec)
            for status in _run_statuses(obj):
                list(_convert_definition(_definitions_in(status), "status"))
                _rename(status, {_RESULTS[obj["kind"]]: "results"})
        return converted

    async def from_storage(self, objects: Sequence[JSONObject]) -> list[JSONObject]:
        converted = [deepcopy(obj) | {"apiVersion": V1BETA1} for obj in objects]
        for obj in converted:
            for spec in _objects(obj.get("spec")):
                revert(spec)
            for status in _run_statuses(obj):
                _revert_definition(_definitions_in(status))
                if "results" in status:
                    status[_RESULTS[obj["kind"]]] = status["results"]
        return converted


def _run_statuses(obj: JSONObject) -> Iterator[JSONObject]:
    if obj.get("kind") in _RESULTS:
        for status in _objects(obj.get("status")):
            yield status
            yield from _objects(status.get("retriesStatus"))


def _definitions_in(status: JSONObject) -> JSONObject:
    return {field: status.get(field) for field in ("taskSpec", "pipelineSpec")}


def revert(spec: JSONObject) -> None:
    """Rewrite a ``v1`` spec to ``v1beta1``, in place."""
    if spec.get("taskRunTemplate") and isinstance(spec["taskRunTemplate"], dict):
        spec |= spec.pop("taskRunTemplate")
    for execution in (spec, *_objects(spec.get("taskRunSpecs"))):
        for override in (*_objects(execution.get("stepSpecs")), *_objects(execution.get("sidecarSpecs"))):
            _rename(override, {"computeResources": "resources"})
        names = OVERRIDES if execution is spec else OF_TASK_RUN_SPEC
        _rename(execution, {new: old for old, new in names.items()})
    _revert_definition(spec)


def _revert_definition(part: JSONObject) -> None:
    for field in ("steps", "stepTemplate", "sidecars"):
        for container in _objects(part.get(field)):
            _rename(container, {"computeResources": "resources"})
    for field in ("taskSpec", "pipelineSpec", "tasks", "finally"):
        for child in _objects(part.get(field)):
            _revert_definition(child)


def convert(kind: str, spec: JSONObject) -> list[str]:
    """Rewrite the ``v1beta1`` spec of an object of this ``kind`` to ``v1``, in place.

    Return a warning for each field that is dropped because ``v1`` has nothing in its place.
    """
    if kind == "PipelineRun":
        for old, (parent, new) in _OF_PIPELINE_RUN.items():
            if old in spec and isinstance(spec.setdefault(parent, {}), dict):
                spec[parent][new] = spec.pop(old)
    for execution in (spec, *_objects(spec.get("taskRunSpecs"))):
        _rename(execution, OF_TASK_RUN_SPEC)
        for override in (*_objects(execution.get("stepSpecs")), *_objects(execution.get("sidecarSpecs"))):
            _rename(override, {"resources": "computeResources"})
    return [f"{place} is dropped: v1 of Tekton has no such field" for place in _convert_definition(spec, "spec")]


def _convert_definition(part: JSONObject, place: str) -> Iterator[str]:
    """Convert a task, a pipeline or whatever refers to one. Yield the place of each field that is dropped."""
    if part.get("resources"):  # PipelineResources, which Tekton no longer runs either: validation refuses them
        return
    part.pop("resources", None)
    for field, kind in (("taskRef", "task"), ("pipelineRef", "pipeline")):
        for reference in _objects(part.get(field)):
            if bundle := reference.pop("bundle", ""):
                params = {"bundle": bundle, "name": reference.pop("name", ""), "kind": kind}
                reference |= {"resolver": "bundles", "params": [{"name": n, "value": v} for n, v in params.items()]}
    for field in ("steps", "stepTemplate", "sidecars"):
        removed = () if field == "sidecars" else REMOVED_FROM_STEPS
        for container in _objects(part.get(field)):
            _rename(container, {"resources": "computeResources"})
            for name in (*removed, *(("name",) if field == "stepTemplate" else ())):
                if container.pop(name, None):
                    yield f"{place}.{field}.{name}"
    for field in ("taskSpec", "pipelineSpec", "tasks", "finally"):
        for child in _objects(part.get(field)):
            yield from _convert_definition(child, f"{place}.{field}")


def _objects(value: Any) -> list[JSONObject]:
    """Return the objects that a field holds. Conversion comes before validation, so it may hold anything."""
    return [item for item in (value if isinstance(value, list) else [value]) if isinstance(item, dict)]


def _rename(part: JSONObject, names: dict[str, str]) -> None:
    for old in names.keys() & part.keys():
        part[names[old]] = part.pop(old)
