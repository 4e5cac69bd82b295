"""Finds the explorers of an edited ``telemetry.yaml`` that cannot tell injected Java agents from others.

An application can replace its agent's mark. Only ``k8s_attributes`` restores it, from the pod that has sent the data.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject


def explorers_without_marks(config: JSONObject) -> set[str]:
    """Return the IDs of the explorers to which a pipeline passes data whose sender it has not looked up."""
    processors = config.get("processors") or {}
    marking = {name for name, settings in processors.items() if _finds_sender(name, settings or {})}
    return {
        exporter
        for name, pipeline in config["service"]["pipelines"].items()
        if name != "logs/pod_logs" and marking.isdisjoint(pipeline.get("processors") or ())
        for exporter in pipeline.get("exporters") or ()
        if exporter.partition("/")[0] == "explorer"
    }


def _finds_sender(name: str, settings: JSONObject) -> bool:
    if name.partition("/")[0] not in ("k8s_attributes", "k8sattributes") or settings.get("passthrough"):
        return False
    rules = settings.get("pod_association")
    return bool(settings.get("verify_senders")) or not rules or {"sources": [{"from": "connection"}]} in rules
