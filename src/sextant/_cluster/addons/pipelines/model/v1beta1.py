"""The schemas of Tekton's ``v1beta1``. They have the fields of both versions, as both are accepted."""

from sextant._cluster.addons.pipelines.model.schemas import ANY, OPEN, TEXT, list_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.tekton import OF_TASK_RUN_SPEC, OVERRIDES, REMOVED_FROM_STEPS, convert

__all__ = ["VERSION", "convert", "widen"]

VERSION = "v1beta1"


def widen(schema: JSONObject, field: str = "") -> JSONObject:
    """Return the ``v1`` schema of ``field``, or of a spec, with the fields of ``v1beta1`` added at every depth."""
    if "items" in schema:
        return schema | {"items": widen(schema["items"], field)}
    if "properties" not in schema:
        return schema
    own = {name: widen(child, name) for name, child in schema["properties"].items()}
    renamed = {"resources": "computeResources"} if field not in ("", "taskRunSpecs") else {}
    renamed |= OF_TASK_RUN_SPEC if field == "taskRunSpecs" else OVERRIDES
    added = {old: own[new] for old, new in renamed.items() if new in own}
    if field in ("steps", "stepTemplate"):
        added |= dict.fromkeys(REMOVED_FROM_STEPS, ANY) | {"name": TEXT}
    if field in ("taskRef", "pipelineRef"):
        added["bundle"] = TEXT
    if "taskRunTemplate" in own:
        added |= own["taskRunTemplate"]["properties"] | {"timeout": own["timeouts"]["properties"]["pipeline"]}
    if "steps" in own:
        added["resources"] = OPEN
    elif "tasks" in own and "params" in own:
        added["resources"] = list_of(OPEN)
    return schema | {"properties": own | added}
