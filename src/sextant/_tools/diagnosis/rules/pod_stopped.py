"""The kubelet has evicted or rejected a pod, or stopped it at its deadline."""

import re
from collections.abc import Iterator

from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import phase, pod_finding, status_of, troubled_pods
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import shorten

_REMEDIES = (
    ("(?i)emptydir|ephemeral", "Write less to local storage, or raise the sizeLimit or ephemeral-storage limit."),
    ("Evicted", "Set requests that cover what the pod uses, or free the node."),
    ("DeadlineExceeded", "If it needs that long, raise activeDeadlineSeconds; if not, see in its log where it hung."),
    ("(?i)sysctl", "Remove the sysctl, or allow it with the kubelet's allowedUnsafeSysctls."),
    ("", "Make the pod fit the node, or remove nodeName so that the scheduler chooses one."),
)


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for pod in snapshot.derived(troubled_pods):
        reason = status_of(pod).get("reason")
        message = status_of(pod).get("message", "")
        if phase(pod) != "Failed" or reason in (None, "", "Terminated", "Shutdown", "NodeShutdown"):
            continue
        ref = ObjectRef.of(pod)
        report = f"{reason}: {message}"
        verb = {"Evicted": "evicted", "DeadlineExceeded": "stopped"}.get(reason, f"rejected by its node ({reason})")
        step = next(remedy for pattern, remedy in _REMEDIES if re.search(pattern, report))
        cause = f"its pod was {verb}: {shorten(message.split('. ')[0])}"
        yield pod_finding(snapshot, pod, cause, step, [Evidence("status", shorten(report, 500), ref)], depends_on=[ref])
