"""Marks the data of injected Java agents, for which the explorer asks for a sign-in.

The loaders of Python and Node.js set the mark themselves. Java's is in a variable that the application can override
with ``-Dotel.resource.attributes``.
"""

from typing import Final

from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.processors.k8s_attributes.owners import Object

_MARK: Final = "sextant.injected"
_IMAGE: Final = "sextant.local/opentelemetry/autoinstrumentation-java:"


def has_injected_agent(pod: Object) -> bool:
    images = (volume.get("image") or {} for volume in pod["spec"].get("volumes") or ())
    return any(image.get("reference", "").startswith(_IMAGE) for image in images)


def mark_injected(attributes: Map, pod: Object | None, *, suspects_unknown: bool) -> None:
    """Mark a resource that comes from ``pod``. With ``suspects_unknown``, so is any Java agent's without a pod."""
    if pod is None:
        is_injected = (
            suspects_unknown and attributes.get("telemetry.distro.name") == "opentelemetry-java-instrumentation"
        )
    else:  # its other containers, such as the mesh's proxy, name their own language
        is_injected = has_injected_agent(pod) and attributes.get("telemetry.sdk.language") in (None, "java")
    if is_injected:
        attributes.put(_MARK, "true")
