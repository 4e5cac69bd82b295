"""Matching of PersistentVolumes to claims, as pure functions."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import labels
from sextant._shared.kube.apimachinery.node_affinity import fits_node
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.defaultclass import storage_class_of


def is_reserved_for(volume: JSONObject, claim: JSONObject) -> bool:
    """Whether the volume's claimRef names the claim, so that it is bound or pre-bound to it."""
    reference = volume["spec"].get("claimRef") or {}
    metadata = claim["metadata"]
    return (reference.get("namespace"), reference.get("name")) == (metadata["namespace"], metadata["name"]) and (
        reference.get("uid") or metadata["uid"]
    ) == metadata["uid"]


def best_volume(claim: JSONObject, volumes: Iterable[JSONObject], node: JSONObject | None) -> JSONObject | None:
    """Of the volumes that match a claim, return one that is pre-bound to it, or else the smallest unbound one.

    If ``node`` is given, the unbound volume must be accessible from it.
    """
    found = list(volumes)
    reserved = next((one for one in found if is_reserved_for(one, claim) and not mismatch(one, claim)), None)
    free = (volume for volume in found if not volume["spec"].get("claimRef") and fits(volume, claim, node))
    return reserved or min(
        free, key=lambda one: (_size(one["spec"]["capacity"]), one["metadata"]["name"]), default=None
    )


def fits(volume: JSONObject, claim: JSONObject, node: JSONObject | None) -> bool:
    selector = claim["spec"].get("selector")
    return (
        mismatch(volume, claim) is None
        and (selector is None or selector_from_label_selector(selector).matches(labels(volume)))
        and (node is None or is_reachable(volume, node))
    )


def mismatch(volume: JSONObject, claim: JSONObject) -> str | None:
    """Return upstream's message for why a volume cannot satisfy a claim, or None if it can.

    These checks apply even if the claim names the volume. A pre-bound volume may have other classes.
    """
    has, wants = volume["spec"], claim["spec"]
    if volume["metadata"].get("deletionTimestamp"):
        return f'the volume is marked for deletion "{volume["metadata"]["name"]}"'
    if _size(has["capacity"]) < _size(wants["resources"]["requests"]):
        return "requested PV is too small"
    if not has.get("claimRef"):
        if storage_class_of(volume) != storage_class_of(claim):
            return "storageClassName does not match"
        if (has.get("volumeAttributesClassName") or "") != (wants.get("volumeAttributesClassName") or ""):
            return "volumeAttributesClassName does not match"
    if has.get("volumeMode", "Filesystem") != wants.get("volumeMode", "Filesystem"):
        return "incompatible volumeMode"
    if not set(wants.get("accessModes") or ()) <= set(has.get("accessModes") or ()):
        return "incompatible accessMode"
    return None


def is_reachable(volume: JSONObject, node: JSONObject) -> bool:
    required = (volume["spec"].get("nodeAffinity") or {}).get("required")
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    return required is None or fits_node({"affinity": affinity}, node)


def _size(amounts: JSONObject) -> int:
    return Quantity.parse(amounts.get("storage", "0")).milli_value()
