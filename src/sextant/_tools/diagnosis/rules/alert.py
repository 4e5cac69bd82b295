"""A Prometheus alert is firing, other than ``Watchdog``, ``InfoInhibitor`` and those of severity info or none."""

from collections.abc import Iterator, Mapping

from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import label_text, shorten

_LABELS = {
    "deployment": "Deployment",
    "statefulset": "StatefulSet",
    "daemonset": "DaemonSet",
    "job_name": "Job",
    "persistentvolumeclaim": "PersistentVolumeClaim",
    "horizontalpodautoscaler": "HorizontalPodAutoscaler",
    "pod": "Pod",
    "service": "Service",
    "node": "Node",
}


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for alert in snapshot.alerts:
        name = alert.labels.get("alertname", "")
        level = alert.labels.get("severity", "")
        if level in ("none", "info") or name in ("Watchdog", "InfoInhibitor"):
            continue
        ref = _subject(snapshot, alert.labels)
        summary = alert.annotations.get("summary") or alert.annotations.get("description")
        runbook = alert.annotations.get("runbook_url")
        severity: Severity = "error" if level in ("critical", "page", "error") else "warning"
        yield Finding(
            ref,
            shorten(f"alert {name} is firing{f': {summary}' if summary else ''}", 300),
            f"Follow the runbook: {runbook}" if runbook else "Look at the alert's expression and its graph.",
            (Evidence("alert", shorten(label_text(alert.labels), 400)),),
            severity=severity,
            depends_on=(ref,),
        )


def _subject(snapshot: Snapshot, labels: Mapping[str, str]) -> ObjectRef:
    namespace = labels.get("namespace", "")
    for label, kind in _LABELS.items():
        if obj := snapshot.get(kind, "" if kind == "Node" else namespace, labels.get(label, "")):
            return ObjectRef.of(obj)
    return ObjectRef("Alert", namespace, labels.get("alertname", ""))
