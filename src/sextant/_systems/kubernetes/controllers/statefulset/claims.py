"""Owner references of a StatefulSet's claims, which implement its PVC retention policy.

A claim that the policy deletes is owned by the set while its pod is desired, and by the pod once that is scaled down.
The garbage collector then deletes it with its owner.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import owner_references
from sextant._shared.kube.client.resources import PODS, STATEFULSETS, ResourceType
from sextant._systems.kubernetes.controllers.ownership import controller_reference

type References = list[JSONObject]


def claim_name(stateful_set: JSONObject, template: JSONObject, number: int) -> str:
    return f"{template['metadata']['name']}-{stateful_set['metadata']['name']}-{number}"


def keeps_all(stateful_set: JSONObject) -> bool:
    return "Delete" not in _policy(stateful_set).values()


def owners(stateful_set: JSONObject, pod: JSONObject | None, *, is_wanted: bool) -> References:
    """Return the owner references that a StatefulSet's PVC retention policy requires on one of its PVCs.

    ``pod`` is the PVC's pod, or None if it does not exist yet. ``is_wanted`` is false if that pod is being scaled down.
    """
    policy = _policy(stateful_set)
    if not is_wanted and pod is not None and policy.get("whenScaled") == "Delete":
        return [controller_reference(pod, PODS)]
    return [controller_reference(stateful_set, STATEFULSETS)] if policy.get("whenDeleted") == "Delete" else []


def corrected(claim: JSONObject, stateful_set: JSONObject, pod: JSONObject, *, is_wanted: bool) -> References | None:
    """Return the owner references that a StatefulSet's PVC must be updated to, according to the retention policy.

    Returns None if they are already correct or another controller manages the PVC. ``is_wanted`` is false if the PVC's
    ``pod`` is being scaled down.
    """
    present = owner_references(claim)
    if is_stale(claim, stateful_set, STATEFULSETS) or is_stale(claim, pod, PODS):
        return None
    others = [
        reference
        for reference in present
        if not _names(reference, stateful_set, STATEFULSETS) and not _names(reference, pod, PODS)
    ]
    wanted = (
        []
        if any(reference.get("controller") for reference in others)
        else owners(stateful_set, pod, is_wanted=is_wanted)
    )
    ours = [reference for reference in present if reference not in others]
    if {reference["uid"] for reference in ours if reference.get("controller")} == {
        reference["uid"] for reference in wanted
    } and len(ours) == len(wanted):
        return None
    return [*others, *wanted]


def is_stale(claim: JSONObject, owner: JSONObject, resource: ResourceType) -> bool:
    """Whether the claim is owned by an earlier object of the same name, and so will be garbage collected."""
    return any(
        _names(reference, owner, resource) and reference["uid"] != owner["metadata"].get("uid")
        for reference in owner_references(claim)
    )


def _policy(stateful_set: JSONObject) -> JSONObject:
    return stateful_set["spec"].get("persistentVolumeClaimRetentionPolicy") or {}


def _names(reference: JSONObject, owner: JSONObject, resource: ResourceType) -> bool:
    wanted = (resource.api_version, resource.kind, owner["metadata"]["name"])
    return (reference["apiVersion"], reference["kind"], reference["name"]) == wanted
