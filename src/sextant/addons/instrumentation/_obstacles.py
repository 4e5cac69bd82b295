"""What keeps the built-in injection from a pod: the real operator, and nodes that cannot get the images."""

from collections.abc import Iterable

from sextant.apimachinery import meta
from sextant.foundation.jsonio import JSONObject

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
    """Return the name of a node with another runtime that a pod's ``nodeName`` and ``nodeSelector`` allow, or ""."""
    spec = pod.get("spec") or {}
    selector = spec.get("nodeSelector") or {}
    for node in nodes:
        runtime = ((node.get("status") or {}).get("nodeInfo") or {}).get("containerRuntimeVersion")
        if not runtime or runtime.startswith(_OWN_RUNTIMES):
            continue
        if spec.get("nodeName") in (None, "", meta.name(node)) and selector.items() <= meta.labels(node).items():
            return meta.name(node)
    return ""
