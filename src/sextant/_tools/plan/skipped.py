"""Objects that cannot be copied. An aggregated API may list what it only computes, such as OLM's PackageManifests."""

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.model import Gap, Snapshot

_REASON = "skipped for lack of a name or UID"


class Skipped:
    """Sorts out the objects without the identity that the copy's store and garbage collector need."""

    def __init__(self) -> None:
        self._names: defaultdict[str, set[str]] = defaultdict(set)

    def sift(self, resource: ResourceType, objects: Iterable[JSONObject]) -> list[JSONObject]:
        """Return the objects that can be copied, and remember the others."""
        kept = []
        for obj in objects:
            metadata = obj.get("metadata") or {}
            if metadata.get("name") and metadata.get("uid"):
                kept.append(obj)
            else:
                self._names[resource.group_resource].add(metadata.get("name") or "(no name)")
        return kept

    def gaps(self) -> list[Gap]:
        found = sorted(self._names.items())
        return [Gap(resource, "", f"{_REASON}: {listing(sorted(names), 3)}") for resource, names in found]


def copyable(snapshot: Snapshot) -> Snapshot:
    """Return the snapshot with gaps in place of the objects that cannot be copied, which a file of 0.2.0 may hold."""
    skipped = Skipped()
    objects = {resource: skipped.sift(resource, found) for resource, found in snapshot.objects.items()}
    gaps = skipped.gaps()
    return replace(snapshot, objects=objects, gaps=snapshot.gaps + gaps) if gaps else snapshot


def is_computed(snapshot: Snapshot, resource: ResourceType) -> bool:
    """Whether all objects of a resource were skipped, so that the source stores none."""
    gaps = (gap for gap in snapshot.gaps if gap.resource == resource.group_resource)
    return not snapshot.of(resource) and any(gap.reason.startswith(_REASON) for gap in gaps)
