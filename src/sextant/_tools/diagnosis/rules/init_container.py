"""An init container does not finish, so the pod's other containers never start."""

from collections.abc import Iterator

from sextant._tools.diagnosis.calls import called_services, network_failure
from sextant._tools.diagnosis.findings import Finding, ObjectRef, Severity
from sextant._tools.diagnosis.pods import (
    failed_exit,
    log_of,
    pod_finding,
    quote_log,
    shows_progress,
    troubled_containers,
)
from sextant._tools.diagnosis.snapshot import Snapshot

_WAITING_SECONDS = 20
_WORKING_SECONDS = 60


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container in snapshot.derived(troubled_containers):
        if not container.is_init or not container.running or failed_exit(snapshot, container):
            continue
        pod = container.pod
        seconds = snapshot.age(container.running.get("startedAt"))
        if seconds > _WAITING_SECONDS:
            is_overdue = seconds > _WORKING_SECONDS and not shows_progress(snapshot, container)
            is_stuck = is_overdue or network_failure(snapshot, pod)
            severity: Severity = "warning" if is_stuck else "info"
            yield pod_finding(
                snapshot,
                pod,
                f"{container.title} has not finished, so the other containers cannot start",
                "See in its log what it waits for. If it is meant to keep running, give it restartPolicy: Always.",
                quote_log(log_of(snapshot, container)),
                depends_on=(ObjectRef.of(pod), *called_services(snapshot, pod)),
                severity=severity,
            )
