"""``describe`` output for Pods."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.cli.kubectl.describe.containers import containers, volumes
from sextant._tools.cli.kubectl.describe.generic import annotations, conditions, date
from sextant._tools.cli.kubectl.describe.text import Lines


def describe_pod(lines: Lines, pod: JSONObject) -> None:
    metadata, spec, status = pod["metadata"], pod["spec"], pod.get("status") or {}
    lines.field("Name", metadata["name"])
    lines.field("Namespace", metadata["namespace"])
    lines.field("Priority", str(spec.get("priority", 0)))
    lines.field("Service Account", spec.get("serviceAccountName"))
    node = spec.get("nodeName")
    lines.field("Node", f"{node}/{status.get('hostIP', '')}" if node else None)
    if status.get("startTime"):
        lines.field("Start Time", date(status["startTime"]))
    lines.pairs("Labels", metadata.get("labels"))
    annotations(lines, metadata.get("annotations"))
    _state(lines, metadata, status)
    lines.field("IP", status.get("podIP"))
    if status.get("podIPs"):
        lines.put("IPs:")
        for address in status["podIPs"]:
            lines.field("IP", address["ip"], 1)
    if owner := controller_of(metadata):
        lines.field("Controlled By", owner)
    for title, key in (("Init Containers", "initContainers"), ("Containers", "containers")):
        containers(lines, title, spec.get(key) or [], status.get(key.replace("ers", "erStatuses")) or [], 0)
    conditions(lines, status.get("conditions"), "type", "status")
    volumes(lines, spec.get("volumes"))
    lines.field("QoS Class", status.get("qosClass"))
    lines.pairs("Node-Selectors", spec.get("nodeSelector"))
    lines.field(
        "Tolerations", "\n".join(toleration(wanted_toleration) for wanted_toleration in spec.get("tolerations") or ())
    )


def _state(lines: Lines, metadata: JSONObject, status: JSONObject) -> None:
    if metadata.get("deletionTimestamp"):
        lines.field("Status", f"Terminating (lasts {lines.age(metadata['deletionTimestamp'])})")
        lines.field("Termination Grace Period", f"{metadata.get('deletionGracePeriodSeconds', 0)}s")
    else:
        lines.field("Status", status.get("phase"))
    for key in ("reason", "message"):
        if status.get(key):
            lines.field(key.title(), status[key])


def controller_of(metadata: JSONObject) -> str:
    for owner in metadata.get("ownerReferences") or ():
        if owner.get("controller"):
            return f"{owner['kind']}/{owner['name']}"
    return ""


def toleration(found: JSONObject) -> str:
    """Format a toleration, as in ``node.kubernetes.io/not-ready:NoExecute op=Exists for 300s``."""
    text = str(found.get("key", ""))
    text += f"={found['value']}" if found.get("value") else ""
    text += f":{found['effect']}" if found.get("effect") else ""
    text += " op=Exists" if found.get("operator") == "Exists" else ""
    seconds = found.get("tolerationSeconds")
    return text + (f" for {seconds}s" if seconds is not None else "")
