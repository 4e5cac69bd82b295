"""What keeps the built-in injection from a pod: the real operator, and nodes that cannot get the images."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.node_affinity import fits_node
from sextant._systems.kubernetes.scheduler.selectors import tolerates

_OWN_RUNTIMES = ("sextant://", "simulated://")


def has_operator_webhook(configurations: Iterable[JSONObject]) -> bool:
    """Whether a MutatingWebhookConfiguration is the OpenTelemetry Operator's: it covers both its kinds and pods."""
    for configuration in configurations:
        rules = [rule for hook in configuration.get("webhooks") or () for rule in hook.get("rules") or ()]
        groups = {group for rule in rules for group in rule.get("apiGroups") or ()}
        resources = {resource for rule in rules for resource in rule.get("resources") or ()}
        if "opentelemetry.io" in groups and "pods" in resources:
            return True
    return False


def foreign_node(pod: JSONObject, nodes: Iterable[JSONObject]) -> str:
    """Return the name of a node with another runtime on which a pod may be placed, or ""."""
    spec = pod.get("spec") or {}
    for node in nodes:
        runtime = ((node.get("status") or {}).get("nodeInfo") or {}).get("containerRuntimeVersion")
        if not runtime or runtime.startswith(_OWN_RUNTIMES):
            continue
        if _may_run_on(spec, node):
            return meta.name(node)
    return ""


def _may_run_on(spec: JSONObject, node: JSONObject) -> bool:
    if spec.get("nodeName"):
        return bool(spec["nodeName"] == meta.name(node))
    lasting_taints = (
        (taint["key"], taint.get("value", ""), taint["effect"])
        for taint in (node.get("spec") or {}).get("taints") or ()
        if taint["effect"] != "PreferNoSchedule" and not taint["key"].startswith("node.kubernetes.io/")
    )
    if not all(tolerates(spec.get("tolerations") or (), taint) for taint in lasting_taints):
        return False
    try:
        return fits_node(spec, node)
    except LookupError, ValueError:  # a malformed affinity, which validation reports after admission
        return True
