"""``describe`` output for Deployments and other workloads."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._tools.cli.kubectl.describe.containers import containers, volumes
from sextant._tools.cli.kubectl.describe.generic import conditions, date, head
from sextant._tools.cli.kubectl.describe.pod import controller_of
from sextant._tools.cli.kubectl.describe.text import Lines

REVISION = "deployment.kubernetes.io/revision"


def describe_deployment(lines: Lines, deployment: JSONObject, replica_sets: list[JSONObject]) -> None:
    """Describe a Deployment, given its ReplicaSets."""
    spec, status = deployment["spec"], deployment.get("status") or {}
    metadata = deployment["metadata"]
    lines.field("Name", metadata["name"])
    lines.field("Namespace", metadata["namespace"])
    lines.field("CreationTimestamp", date(metadata["creationTimestamp"]))
    lines.pairs("Labels", metadata.get("labels"))
    lines.pairs("Annotations", metadata.get("annotations"), ": ")
    lines.field("Selector", str(selector_from_label_selector(spec["selector"])))
    counts = {
        "desired": spec.get("replicas", 1),
        "updated": status.get("updatedReplicas", 0),
        "total": status.get("replicas", 0),
        "available": status.get("availableReplicas", 0),
        "unavailable": status.get("unavailableReplicas", 0),
    }
    lines.field("Replicas", " | ".join(f"{number} {word}" for word, number in counts.items()))
    strategy = spec.get("strategy") or {}
    lines.field("StrategyType", strategy.get("type"))
    lines.field("MinReadySeconds", str(spec.get("minReadySeconds", 0)))
    if rolling := strategy.get("rollingUpdate"):
        text = f"{rolling.get('maxUnavailable')} max unavailable, {rolling.get('maxSurge')} max surge"
        lines.field("RollingUpdateStrategy", text)
    pod_template(lines, spec["template"])
    conditions(lines, status.get("conditions"), "type", "status", "reason")
    revision = (metadata.get("annotations") or {}).get(REVISION)
    newest = [
        replica_set
        for replica_set in replica_sets
        if (replica_set["metadata"].get("annotations") or {}).get(REVISION) == revision
    ]
    old = [
        replica_set for replica_set in replica_sets if replica_set not in newest and replica_set["spec"].get("replicas")
    ]
    lines.field("OldReplicaSets", ", ".join(_replicas(replica_set) for replica_set in old))
    lines.field("NewReplicaSet", ", ".join(_replicas(replica_set) for replica_set in newest))


def _replicas(replica_set: JSONObject) -> str:
    created = (replica_set.get("status") or {}).get("replicas", 0)
    return f"{replica_set['metadata']['name']} ({created}/{replica_set['spec'].get('replicas', 0)} replicas created)"


def describe_workload(lines: Lines, workload: JSONObject) -> None:
    """Describe a ReplicaSet, StatefulSet, DaemonSet or Job."""
    spec, status = workload["spec"], workload.get("status") or {}
    head(lines, workload)
    if spec.get("selector"):
        lines.field("Selector", str(selector_from_label_selector(spec["selector"])))
    if owner := controller_of(workload["metadata"]):
        lines.field("Controlled By", owner)
    if "replicas" in spec:
        current = status.get("currentReplicas", status.get("replicas", 0))
        lines.field("Replicas", f"{current} current / {spec['replicas']} desired")
    for key in ("parallelism", "completions", "backoffLimit"):
        if key in spec:
            lines.field(key[0].upper() + key[1:], str(spec[key]))
    for key, text in _COUNTS.items():
        if key in status:
            lines.field(text, str(status[key]))
    pod_template(lines, spec["template"])
    conditions(lines, status.get("conditions"), "type", "status", "reason")


_COUNTS = {
    "readyReplicas": "Ready Replicas",
    "desiredNumberScheduled": "Desired Number of Nodes Scheduled",
    "currentNumberScheduled": "Current Number of Nodes Scheduled",
    "numberReady": "Number of Nodes with Ready Pods",
    "active": "Active",
    "succeeded": "Succeeded",
    "failed": "Failed",
}


def pod_template(lines: Lines, template: JSONObject) -> None:
    metadata, spec = template.get("metadata") or {}, template["spec"]
    lines.put("Pod Template:")
    lines.pairs("Labels", metadata.get("labels"), level=1)
    if metadata.get("annotations"):
        lines.pairs("Annotations", metadata["annotations"], ": ", 1)
    if spec.get("serviceAccountName"):
        lines.field("Service Account", spec["serviceAccountName"], 1)
    containers(lines, "Init Containers", spec.get("initContainers") or [], [], 1)
    containers(lines, "Containers", spec.get("containers") or [], [], 1)
    volumes(lines, spec.get("volumes"), 1)
