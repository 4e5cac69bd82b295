"""Which workloads the console may call healthy: those that were examined, and about which ``why`` has no finding."""

from collections.abc import Iterator, Sequence

from sextant._tools.diagnosis.engine import has_findings
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import containers, replica_groups
from sextant._tools.diagnosis.rule import Rule
from sextant._tools.diagnosis.snapshot import Snapshot

_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet")


def workload_health(snapshot: Snapshot, rules: Sequence[Rule] = ()) -> Iterator[tuple[ObjectRef, bool]]:
    """Yield each running workload and whether it is healthy.

    One without findings is left out if its log was not read.
    """
    examined: dict[ObjectRef, bool] = {}
    for pod, *_ in snapshot.derived(replica_groups):
        read = {tail.container for tail in snapshot.logs_of(pod)}
        is_read = all(container.name in read for container in containers(pod) if container.running)
        for owner in snapshot.owners(pod):
            if owner.kind in _KINDS and snapshot.namespace in ("", owner.namespace):
                examined[owner] = examined.get(owner, True) and is_read
    for ref, is_read in examined.items():
        if (is_troubled := has_findings(snapshot, ref, rules)) or is_read:
            yield ref, not is_troubled
