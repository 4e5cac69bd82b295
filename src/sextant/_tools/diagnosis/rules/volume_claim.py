"""A PersistentVolumeClaim gets no volume, or has lost it."""

from collections.abc import Iterator
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.defaultclass import storage_class_of
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import references, status_of, troubled_pods
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import from_event, listing, shorten

_BINDING_SECONDS = 5
_PROVISIONING_SECONDS = 20
_SELECTED_NODE = "volume.kubernetes.io/selected-node"


class _Reason(NamedTuple):
    cause: str
    next_step: str
    evidence: tuple[Evidence, ...] = ()


def check(snapshot: Snapshot) -> Iterator[Finding]:
    users = group((used.target, pod) for pod in snapshot.derived(troubled_pods) for used in references(pod))
    for claim in snapshot.all("PersistentVolumeClaim"):
        ref = ObjectRef.of(claim)
        state = status_of(claim).get("phase", "Pending")
        pods = users.get(ref, [])
        if state == "Bound" or meta.deletion_timestamp(claim):
            continue
        reason = _why_lost(claim) if state == "Lost" else _why_pending(snapshot, claim, pods)
        if reason and reason.cause:
            evidence = (*map(from_event, snapshot.events(claim)[-1:]), *reason.evidence)
            affected = tuple(map(ObjectRef.of, pods))
            yield Finding(ref, f"the claim is {state}: {reason.cause}", reason.next_step, evidence, affected)


def _why_lost(claim: JSONObject) -> _Reason:
    cause = f"its volume {claim['spec'].get('volumeName')} is gone"
    return _Reason(cause, "Restore the volume, or recreate the claim.")


def _why_pending(snapshot: Snapshot, claim: JSONObject, pods: list[JSONObject]) -> _Reason | None:
    """Return why a claim is not bound, or None if it is normal that it waits."""
    age = min(snapshot.age_of(obj) for obj in (claim, *pods))
    is_lazy = _waits_for_consumer(snapshot, claim)
    if age < _BINDING_SECONDS or (is_lazy and not pods):
        return None
    for explain in (_unfit_volumes, _missing_volume, _missing_class, _last_warning, _no_static_volume):
        if reason := explain(snapshot, claim):
            return reason
    is_placed = _SELECTED_NODE in meta.annotations(claim) or any(pod["spec"].get("nodeName") for pod in pods)
    if age < _PROVISIONING_SECONDS or (is_lazy and not is_placed):
        return None
    provisioner = _storage_class(snapshot, claim).get("provisioner", "of its class")
    cause = f"the provisioner {provisioner} has not created a volume"
    return _Reason(cause, "Check that this provisioner is installed and runs.")


def _unfit_volumes(snapshot: Snapshot, claim: JSONObject) -> _Reason | None:
    """Explain a claim that needs an existing volume, and fits none of those that may be meant."""
    volumes = _candidates(snapshot, claim)
    mismatches = [
        f"PersistentVolume {meta.name(volume)} {text}" for volume in volumes if (text := _mismatch(volume, claim))
    ]
    if not mismatches or len(mismatches) < len(volumes):
        return None
    if _storage_class(snapshot, claim) and not _is_static(snapshot, claim) and not claim["spec"].get("volumeName"):
        return None
    evidence = tuple(Evidence("spec", text) for text in mismatches[1:3])
    return _Reason(mismatches[0], "Make the claim and the volume agree, or create another volume.", evidence)


def _missing_volume(snapshot: Snapshot, claim: JSONObject) -> _Reason | None:
    name = claim["spec"].get("volumeName")
    if not name or not snapshot.lacks("PersistentVolume", "", name):
        return None
    return _Reason(f"PersistentVolume {name} does not exist", "Create the volume, or remove volumeName from the claim.")


def _missing_class(snapshot: Snapshot, claim: JSONObject) -> _Reason | None:
    name = storage_class_of(claim)
    is_reported = f'"{name}" not found' in _last_event(snapshot, claim).get("message", "")
    if not name or not (is_reported or snapshot.lacks("StorageClass", "", name)):
        return None
    evidence = (Evidence("spec", _class_listing(snapshot)),) if snapshot.has_read("StorageClass") else ()
    step = "Recreate the claim with an existing class, or create this one."
    return _Reason(f"StorageClass {name} does not exist", step, evidence)


def _last_warning(snapshot: Snapshot, claim: JSONObject) -> _Reason | None:
    event = _last_event(snapshot, claim)
    if event.get("type") != "Warning":
        return None
    step = "If its class does not support its settings, recreate the claim."
    return _Reason(shorten(event.get("message", ""), 300), step)


def _no_static_volume(snapshot: Snapshot, claim: JSONObject) -> _Reason | None:
    """Explain a claim for which no volume exists, and none is provisioned."""
    if not _is_static(snapshot, claim) or (_waits_for_consumer(snapshot, claim) and _candidates(snapshot, claim)):
        return None
    name = storage_class_of(claim)
    lack = f"StorageClass {name} provisions none" if name else "it has no StorageClass"
    step = f"Create a volume, or use another class ({_class_listing(snapshot)})."
    return _Reason(f"no PersistentVolume matches it, and {lack}", step)


def _storage_class(snapshot: Snapshot, claim: JSONObject) -> JSONObject:
    return snapshot.get("StorageClass", "", storage_class_of(claim)) or {}


def _class_listing(snapshot: Snapshot) -> str:
    return f"StorageClasses: {listing(map(meta.name, snapshot.all('StorageClass')))}"


def _last_event(snapshot: Snapshot, claim: JSONObject) -> JSONObject:
    events = snapshot.events(claim)
    return events[-1] if events else {}


def _is_static(snapshot: Snapshot, claim: JSONObject) -> bool:
    """Whether the claim has no class, or one that provisions no volumes."""
    provisioner = _storage_class(snapshot, claim).get("provisioner")
    return not storage_class_of(claim) or provisioner == "kubernetes.io/no-provisioner"


def _waits_for_consumer(snapshot: Snapshot, claim: JSONObject) -> bool:
    mode = _storage_class(snapshot, claim).get("volumeBindingMode")
    return "WaitForFirstConsumer" in (mode, _last_event(snapshot, claim).get("reason"))


def _by_class(snapshot: Snapshot) -> dict[str, list[JSONObject]]:
    unbound = (volume for volume in snapshot.all("PersistentVolume") if status_of(volume).get("phase") != "Bound")
    return group((key, volume) for volume in unbound for key in (storage_class_of(volume), "*"))


def _candidates(snapshot: Snapshot, claim: JSONObject) -> list[JSONObject]:
    """Return the volumes that the claim's author may have meant."""
    if name := claim["spec"].get("volumeName"):
        return list(filter(None, [snapshot.get("PersistentVolume", "", name)]))
    index = snapshot.derived(_by_class)
    wanted = storage_class_of(claim)
    return (index.get(wanted) or ([] if wanted else index.get("*", [])))[:20]


def _mismatch(volume: JSONObject, claim: JSONObject) -> str:
    offered, wanted = (obj["spec"] | {"storageClassName": storage_class_of(obj)} for obj in (volume, claim))
    holder = offered.get("claimRef") or {}
    if holder and (holder.get("uid") or meta.uid(claim), holder.get("name")) != (meta.uid(claim), meta.name(claim)):
        state = status_of(volume).get("phase", "reserved")
        return f"is {state}: its claimRef still names {holder.get('namespace')}/{holder.get('name')}"
    for field, default in (("storageClassName", ""), ("volumeMode", "Filesystem")):
        if (has := offered.get(field) or default) != (needs := wanted.get(field) or default):
            return f'has the {field} "{has}", the claim "{needs}"'
    size = offered["capacity"]["storage"]
    request = wanted["resources"]["requests"]["storage"]
    if Quantity.parse(size) < Quantity.parse(request):
        return f"has a capacity of {size}, and the claim requests {request}"
    if modes := set(wanted.get("accessModes") or ()) - set(offered.get("accessModes") or ()):
        return f"lacks the access mode {listing(sorted(modes))}"
    labels = (wanted.get("selector") or {}).get("matchLabels") or {}
    return "" if labels.items() <= meta.labels(volume).items() else "lacks the labels of the claim's selector"
