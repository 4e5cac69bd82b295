"""The kernel kills processes of a container for lack of memory, while its main process lives."""

from collections.abc import Iterator

from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import containers, pod_finding
from sextant._tools.diagnosis.snapshot import Snapshot


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for kills in snapshot.oom_kills:
        pod = snapshot.find(kills.pod)
        if not pod:
            continue
        for container in containers(pod):
            is_same_run = container.status.get("containerID", "").endswith(kills.container_id)
            if container.name != kills.container or not container.running or not is_same_run:
                continue
            limit = container.limit("memory")
            place = f"at its limit of {limit}" if limit else "because the node or pod is full"
            cause = f"processes of {container.title} are killed for lack of memory {place}, while it keeps running"
            step = "Unless its memory leaks, raise resources.limits.memory, or run fewer or smaller workers."
            text = f"container_oom_events_total rose by {kills.count} in the last ten minutes"
            evidence = [Evidence("metric", text, ObjectRef.of(container.pod), container.name)]
            yield pod_finding(
                snapshot, container.pod, cause, step if limit else "Request the memory that it needs.", evidence
            )
