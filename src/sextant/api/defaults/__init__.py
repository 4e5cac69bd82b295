"""Server-side defaults of the built-in kinds, applied in place to a decoded object.

Defaulting is idempotent, so it is safe on objects read from storage. It sets only what upstream's defaulting functions
set, never Go zero values. The input must have passed `Schema.decode` (no nulls, canonical quantities). Custom resources
are defaulted by their schemas, and defaults that need other objects belong to admission.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sextant.api.defaults import batch, core, extension, network, pod, workloads

if TYPE_CHECKING:
    from collections.abc import Callable

    from sextant.apimachinery.gvk import GroupVersionKind
    from sextant.foundation.jsonio import JSONObject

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
