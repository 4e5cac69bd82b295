"""A StatefulSet's template was corrected, but its rollout waits for a broken pod of the old revision."""

from collections.abc import Iterator

from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import is_live, is_ready, revision_of, status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import kubectl


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for stateful_set in snapshot.all("StatefulSet"):
        newest = status_of(stateful_set).get("updateRevision")
        pods = list(filter(is_live, snapshot.owned_of_kind(stateful_set, "Pod")))
        unready = [(pod, revision) for pod in pods if not is_ready(pod) for revision in revision_of(pod)]
        if not newest or any(revision.name == newest for _, revision in unready):
            continue
        for pod, revision in unready[:1]:
            ref = ObjectRef.of(pod)
            if snapshot.age_of(pod) > 10:
                yield Finding(
                    ObjectRef.of(stateful_set),
                    f"the new template is not rolled out: the update waits for the old, unready pod {ref.name}",
                    f"Delete the pod, so that it is made from the new template: {kubectl('delete', ref)}",
                    (Evidence("status", f"the pod has revision {revision.name}, the StatefulSet {newest}", ref),),
                    (ref, revision),
                )
