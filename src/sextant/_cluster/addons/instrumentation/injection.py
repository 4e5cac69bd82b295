"""Gives a container a distribution: a read-only image volume, and the variable that makes its runtime load it.

Nothing is downloaded here. The node gets the image when it starts the pod.
"""

from sextant._cluster.addons.instrumentation.distributions import JAVA, PYTHON, Distribution
from sextant._shared.cri.annotations import EXTENDED_VARIABLES
from sextant._shared.foundation.formats.jsonio import JSONObject

RESOURCE_ATTRIBUTES = "OTEL_RESOURCE_ATTRIBUTES"
# The node stores what pods print, so exported logs would be there twice.
_DEFAULTS = {"OTEL_TRACES_EXPORTER": "otlp", "OTEL_METRICS_EXPORTER": "otlp", "OTEL_LOGS_EXPORTER": "none"}


def instrument(pod: JSONObject, container: JSONObject, distribution: Distribution) -> str:
    """Instrument a container of ``pod``, unless it already is. Return why that is not possible, or ""."""
    if any(mount.get("name") == distribution.volume for mount in container.get("volumeMounts") or ()):
        return ""
    variables: list[JSONObject] = container.get("env") or []
    present = {variable.get("name"): variable for variable in variables}
    own, path = present.get(distribution.variable), distribution.mount_path(container.get("name", ""))
    if own and own.get("valueFrom"):
        return f"its {distribution.variable} is set with valueFrom"
    if distribution is JAVA and (obstacle := _mark_resource(variables)):
        return obstacle
    if own is None:
        # The node puts in the value from envFrom, or else the runtime that of the image.
        variables.append(own := {"name": distribution.variable, "value": f"$({distribution.variable})"})
        if (extended := present.get(EXTENDED_VARIABLES)) is None:
            variables.append(extended := {"name": EXTENDED_VARIABLES})
        extended["value"] = f"{extended.get('value', '')},{distribution.variable}".lstrip(",")
    own["value"] = distribution.template.format(own=own.get("value") or "", mount=path).strip(": ")
    variables += [{"name": name, "value": value} for name, value in _DEFAULTS.items() if name not in present]
    container["env"] = variables
    image = {"reference": distribution.image, "pullPolicy": "IfNotPresent"}
    _mount(pod, container, {"name": distribution.volume, "image": image}, {"mountPath": path, "readOnly": True})
    if distribution is PYTHON:
        bytecode = {"name": f"{distribution.volume}-cache", "emptyDir": {}}
        _mount(pod, container, bytecode, {"mountPath": f"{path}-cache"})
    return ""


def _mark_resource(variables: list[JSONObject]) -> str:
    """Have the Java agent mark its data as injected, as the other loaders do. Return why it cannot, or ""."""
    own = next((variable for variable in variables if variable.get("name") == RESOURCE_ATTRIBUTES), None)
    if own is None:
        variables.append(own := {"name": RESOURCE_ATTRIBUTES})
    if own.get("valueFrom"):
        return f"its {RESOURCE_ATTRIBUTES} is set with valueFrom"
    own["value"] = f"{own.get('value') or ''},sextant.injected=true".lstrip(",")
    return ""


def _mount(pod: JSONObject, container: JSONObject, volume: JSONObject, mount: JSONObject) -> None:
    volumes = pod["spec"].get("volumes") or []
    if all(other.get("name") != volume["name"] for other in volumes):
        pod["spec"]["volumes"] = [*volumes, volume]
    container["volumeMounts"] = [*(container.get("volumeMounts") or ()), {"name": volume["name"], **mount}]
