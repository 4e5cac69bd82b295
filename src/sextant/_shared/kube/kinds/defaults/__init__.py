"""Server-side defaults of the built-in kinds, applied in place to a decoded object.

Defaulting is idempotent, so it is safe on objects read from storage. It sets only what upstream's defaulting functions
set, never Go zero values. The input must have passed `Schema.decode` (no nulls, canonical quantities). Custom resources
are defaulted by their schemas, and defaults that need other objects belong to admission.
"""

from typing import TYPE_CHECKING

import orjson

from sextant._shared.kube.apimachinery.gvk import format_api_version
from sextant._shared.kube.kinds import zerovalues
from sextant._shared.kube.kinds.defaults import batch, core, extension, network, pod, workloads

if TYPE_CHECKING:
    from collections.abc import Callable

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.gvk import GroupVersionKind

_TABLE: dict[tuple[str, str, str], Callable[[JSONObject], None]] = {
    **core.DEFAULTS,
    **pod.DEFAULTS,
    **workloads.DEFAULTS,
    **batch.DEFAULTS,
    **network.DEFAULTS,
    **extension.DEFAULTS,
}


def apply(gvk: GroupVersionKind, obj: JSONObject) -> None:
    """Apply the server-side defaults in place. Does nothing for kinds that are not built in or have no defaults."""
    fill = _TABLE.get((gvk.group, gvk.version, gvk.kind))
    if fill is not None:
        fill(obj)


def canonicalize(gvk: GroupVersionKind, obj: JSONObject) -> None:
    """Bring an object of a built-in kind into the form in which it is stored: Go's zero values, then the defaults."""
    zerovalues.normalize(format_api_version(gvk.group, gvk.version), gvk.kind, obj)
    apply(gvk, obj)


def is_same_template(left: JSONObject, right: JSONObject) -> bool:
    """Whether two pod templates are equal but for zero values and defaults, which older servers stored differently."""
    return left == right or (_images(left) == _images(right) and _canonical(left) == _canonical(right))


def _images(template: JSONObject) -> list[str | None]:
    return [container.get("image") for container in (template.get("spec") or {}).get("containers") or ()]


def _canonical(template: JSONObject) -> JSONObject:
    holder: JSONObject = {"template": orjson.loads(orjson.dumps(template))}
    zerovalues.normalize("v1", "PodTemplate", holder)
    pod.fill_template(holder["template"])
    return holder
