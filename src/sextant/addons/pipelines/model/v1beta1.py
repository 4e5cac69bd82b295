"""Tekton's ``v1beta1``: the fields that ``v1`` renamed or removed, and their conversion when an object is written.

The ``v1beta1`` schemas have the fields of both versions, so stored objects are served without conversion.
"""

from collections.abc import Iterator
from typing import Any

from sextant.addons.pipelines.model.schemas import ANY, OPEN, TEXT, list_of
from sextant.foundation.jsonio import JSONObject

VERSION = "v1beta1"
_OVERRIDES = {"stepOverrides": "stepSpecs", "sidecarOverrides": "sidecarSpecs"}
_OF_TASK_RUN_SPEC = {"taskServiceAccountName": "serviceAccountName", "taskPodTemplate": "podTemplate", **_OVERRIDES}
_OF_PIPELINE_RUN = {
    "serviceAccountName": ("taskRunTemplate", "serviceAccountName"),
    "podTemplate": ("taskRunTemplate", "podTemplate"),
    "timeout": ("timeouts", "pipeline"),
}
_REMOVED_FROM_STEPS = (
    *("lifecycle", "livenessProbe", "readinessProbe", "startupProbe", "ports"),
    *("stdin", "stdinOnce", "terminationMessagePath", "terminationMessagePolicy", "tty"),
)


def widen(schema: JSONObject, field: str = "") -> JSONObject:
    """Return the ``v1`` schema of ``field``, or of a spec, with the fields of ``v1beta1`` added at every depth."""
    if "items" in schema:
        return schema | {"items": widen(schema["items"], field)}
    if "properties" not in schema:
        return schema
    own = {name: widen(child, name) for name, child in schema["properties"].items()}
    renamed = {"resources": "computeResources"} if field not in ("", "taskRunSpecs") else {}
    renamed |= _OF_TASK_RUN_SPEC if field == "taskRunSpecs" else _OVERRIDES
    added = {old: own[new] for old, new in renamed.items() if new in own}
    if field in ("steps", "stepTemplate"):
        added |= dict.fromkeys(_REMOVED_FROM_STEPS, ANY) | {"name": TEXT}
    if field in ("taskRef", "pipelineRef"):
        added["bundle"] = TEXT
    if "taskRunTemplate" in own:
        added |= own["taskRunTemplate"]["properties"] | {"timeout": own["timeouts"]["properties"]["pipeline"]}
    if "steps" in own:
        added["resources"] = OPEN
    elif "tasks" in own and "params" in own:
        added["resources"] = list_of(OPEN)
    return schema | {"properties": own | added}


def convert(kind: str, spec: JSONObject) -> list[str]:
    """Rewrite the ``v1beta1`` spec of an object of this ``kind`` to ``v1``, in place.

    Return a warning for each field that is dropped because ``v1`` has nothing in its place.
    """
    if kind == "PipelineRun":
        for old, (parent, new) in _OF_PIPELINE_RUN.items():
            if old in spec and isinstance(spec.setdefault(parent, {}), dict):
                spec[parent][new] = spec.pop(old)
    for execution in (spec, *_objects(spec.get("taskRunSpecs"))):
        _rename(execution, _OF_TASK_RUN_SPEC)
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
        removed = () if field == "sidecars" else _REMOVED_FROM_STEPS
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
