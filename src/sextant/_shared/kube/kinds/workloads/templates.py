"""Finds the part of a workload that describes its pods."""

from sextant._shared.foundation.formats.jsonio import JSONObject


def pod_template(obj: JSONObject) -> JSONObject | None:
    """Return a workload's pod template, which for a Pod is the Pod; None for other objects and malformed ones."""
    match obj:
        case (
            ({"kind": "Pod"} as template)
            | {"spec": {"template": dict(template)}}
            | {"spec": {"jobTemplate": {"spec": {"template": dict(template)}}}}
        ) if isinstance(template.get("spec"), dict) and "containers" in template["spec"]:
            return template
    return None


def template_of(obj: JSONObject) -> JSONObject:
    """Return a workload's pod template, or the object itself if it has none."""
    return pod_template(obj) or obj
