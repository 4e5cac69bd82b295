"""A PersistentVolumeClaim gets no volume, or has lost it."""

from collections.abc import Iterator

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


def check(snapshot: Snapshot) -> Iterator[Finding]:
    users = group((used.target, pod) for pod in snapshot.derived(troubled_pods) for used in references(pod))
    for claim in snapshot.all("PersistentVolumeClaim"):
        ref = ObjectRef.of(claim)
        state = status_of(claim).get("phase", "Pending")
        pods = users.get(ref, [])
        if state == "Bound" or meta.deletion_timestamp(claim):
            continue
        evidence = [from_event(event) for event in snapshot.events(claim)[-1:]]
        if state == "Lost":
            cause = f"its volume {claim['spec'].get('volumeName')} is gone"
            step = "Restore the volume, or recreate the claim."
        else:
            cause, step = _why_pending(snapshot, claim, pods, evidence)
        if cause:
            yield Finding(ref, f"the claim is {state}: {cause}", step, tuple(evidence), tuple(map(ObjectRef.of, pods)))


def _why_pending(
    snapshot: Snapshot, claim: JSONObject, pods: list[JSONObject], evidence: list[Evidence]
) -> tuple[str, str]:
    """Return the cause and the next step, adding to ``evidence``. No cause means that waiting is normal."""
    name = storage_class_of(claim)
    storage_class = snapshot.get("StorageClass", "", name) or {}
    age = min(snapshot.age_of(obj) for obj in (claim, *pods))
    classes = f"StorageClasses: {listing(map(meta.name, snapshot.all('StorageClass')))}"
    events = snapshot.events(claim)
    last = events[-1] if events else {}
    is_lazy = (
        storage_class.get("volumeBindingMode") == "WaitForFirstConsumer" or last.get("reason") == "WaitForFirstConsumer"
    )
    if age < _BINDING_SECONDS or (is_lazy and not pods):
        return "", ""
    is_static = not name or storage_class.get("provisioner") == "kubernetes.io/no-provisioner"
    volumes = _candidates(snapshot, claim)
    mismatches = [
        f"PersistentVolume {meta.name(volume)} {text}" for volume in volumes if (text := _mismatch(volume, claim))
    ]
    if (
        mismatches
        and len(mismatches) == len(volumes)
        and (is_static or not storage_class or claim["spec"].get("volumeName"))
    ):
        evidence += [Evidence("spec", text) for text in mismatches[1:3]]
        return mismatches[0], "Make the claim and the volume agree, or create another volume."
    if (wanted := claim["spec"].get("volumeName")) and snapshot.lacks("PersistentVolume", "", wanted):
        return f"PersistentVolume {wanted} does not exist", "Create the volume, or remove volumeName from the claim."
    if name and (snapshot.lacks("StorageClass", "", name) or f'"{name}" not found' in last.get("message", "")):
        evidence += [Evidence("spec", classes)] if snapshot.has_read("StorageClass") else []
        return f"StorageClass {name} does not exist", "Recreate the claim with an existing class, or create this one."
    if last.get("type") == "Warning":
        return shorten(last.get("message", ""), 300), "If its class does not support its settings, recreate the claim."
    if is_static and not (is_lazy and volumes):
        reason = f"StorageClass {name} provisions none" if name else "it has no StorageClass"
        return f"no PersistentVolume matches it, and {reason}", f"Create a volume, or use another class ({classes})."
    is_placed = _SELECTED_NODE in meta.annotations(claim) or any(pod["spec"].get("nodeName") for pod in pods)
    if age < _PROVISIONING_SECONDS or (is_lazy and not is_placed):
        return "", ""
    provisioner = storage_class.get("provisioner", "of its class")
    return (
        f"the provisioner {provisioner} has not created a volume",
        "Check that this provisioner is installed and runs.",
    )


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
