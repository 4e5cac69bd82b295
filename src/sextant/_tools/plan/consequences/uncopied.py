"""What a change to cluster-scoped objects does to the objects that were not copied."""

from collections.abc import Collection, Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.caveats import Caveat, SkippedCheck
from sextant._tools.plan.consequences.transition import REPLICATED_KINDS, Transition
from sextant._tools.plan.fields import changed, is_only_relabelled
from sextant._tools.plan.model import Applied, Snapshot
from sextant._tools.plan.report import Entry
from sextant._tools.plan.skipped import is_computed

_CONTENTS = ("PersistentVolumeClaim", "Pod", "CronJob", "Service", *REPLICATED_KINDS)


async def deleted_contents(source: RestClient | None, snapshot: Snapshot, applied: Applied) -> list[Entry]:
    """Return the deleted CRDs and namespaces with contents outside the copy, unless the source shows none."""
    entries = []
    for ref in (ref for ref, action in applied.written.items() if action == "deleted"):
        namespace = ref.name if ref.kind == "Namespace" else ""
        unseen = {
            one.group_resource: one
            for one in reversed(snapshot.served)
            if _holds(ref, one) and not snapshot.has_seen(one, namespace) and not is_computed(snapshot, one)
        }
        found = [await _uncopied(source, snapshot, resource, namespace) for resource in unseen.values()]
        if names := sorted(name for some in found for name in some or ()):
            entries.append(Entry("deleted", ref, f"is deleted with objects that were not copied: {listing(names)}"))
        elif None in found:
            entries.append(Entry("deleted", ref, "is deleted with all its objects, and not all of them could be seen"))
    return entries


def caveats(snapshot: Snapshot, applied: Applied, harmless: Collection[ObjectRef] = ()) -> Iterator[Caveat]:
    refs = sorted(ref for ref in applied.written if not ref.namespace and ref.kind != "Namespace")
    refs = [ref for ref in refs if ref not in harmless]
    if refs and snapshot.namespaces is not None:
        yield SkippedCheck(
            f"Not checked: the effect on other namespaces of {listing(refs, 3)}.", what="other namespaces"
        )


def relabelled(transition: Transition) -> set[ObjectRef]:
    """Return the cluster-scoped objects of which only version labels change."""
    pairs = ((old, new) for old, new, _ in transition.written if old and new and not meta.namespace(new))
    writes = (changed(ObjectRef.of(new), old, new, str) for old, new in pairs if not meta.deletion_timestamp(new))
    return {write.object for write in writes if is_only_relabelled(write)}


def _holds(ref: ObjectRef, resource: ResourceType) -> bool:
    if (ref.kind, ref.group) == ("Namespace", ""):
        is_stored = not resource.group.endswith("metrics.k8s.io")
        return resource.namespaced and is_stored and (resource.kind in _CONTENTS or is_custom(resource.group))
    return ref.kind == "CustomResourceDefinition" and ref.name == resource.group_resource


async def _uncopied(
    source: RestClient | None, snapshot: Snapshot, resource: ResourceType, namespace: str
) -> list[str] | None:
    """Name the source's objects that the snapshot lacks. None if they cannot be listed."""
    if source is None:
        return None
    try:
        items = (await source.list(resource, namespace)).get("items") or ()
    except StatusError as error:
        return [] if error.code == 405 else None  # a resource without the verb list stores nothing
    return [
        f"{resource.kind} {meta.key_of(obj)}" for obj in items if not snapshot.has_seen(resource, meta.namespace(obj))
    ]
