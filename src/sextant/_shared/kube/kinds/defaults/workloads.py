"""Defaults of apps/v1 and of ReplicationController."""

from typing import TYPE_CHECKING

from sextant._shared.kube.kinds.defaults.pod import fill_template

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

TEMPLATE_GENERATION = "deprecated.daemonset.template.generation"


def _spec_with_template(obj: JSONObject) -> JSONObject:
    spec: JSONObject = obj.setdefault("spec", {})
    fill_template(spec.setdefault("template", {}))
    return spec


def _fill_deployment(obj: JSONObject) -> None:
    spec = _spec_with_template(obj)
    spec.setdefault("replicas", 1)
    spec.setdefault("revisionHistoryLimit", 10)
    spec.setdefault("progressDeadlineSeconds", 600)
    strategy = spec.setdefault("strategy", {})
    if not strategy.get("type"):
        strategy["type"] = "RollingUpdate"
    if strategy["type"] == "RollingUpdate":
        rolling = strategy.setdefault("rollingUpdate", {})
        rolling.setdefault("maxUnavailable", "25%")
        rolling.setdefault("maxSurge", "25%")


def _fill_replica_set(obj: JSONObject) -> None:
    _spec_with_template(obj).setdefault("replicas", 1)


def _fill_stateful_set(obj: JSONObject) -> None:
    spec = _spec_with_template(obj)
    spec.setdefault("replicas", 1)
    spec.setdefault("revisionHistoryLimit", 10)
    if not spec.get("podManagementPolicy"):
        spec["podManagementPolicy"] = "OrderedReady"
    strategy = spec.setdefault("updateStrategy", {})
    if not strategy.get("type"):
        strategy["type"] = "RollingUpdate"
        strategy.setdefault("rollingUpdate", {})
    if strategy["type"] == "RollingUpdate" and isinstance(strategy.get("rollingUpdate"), dict):
        strategy["rollingUpdate"].setdefault("partition", 0)
        strategy["rollingUpdate"].setdefault("maxUnavailable", 1)
    retention = spec.setdefault("persistentVolumeClaimRetentionPolicy", {})
    for key in ("whenDeleted", "whenScaled"):
        if not retention.get(key):
            retention[key] = "Retain"
    for claim in spec.get("volumeClaimTemplates") or []:
        _fill_claim_template(claim)


def _fill_claim_template(claim: JSONObject) -> None:
    claim.update(apiVersion="v1", kind="PersistentVolumeClaim")
    claim.setdefault("spec", {}).setdefault("volumeMode", "Filesystem")
    claim.setdefault("status", {}).setdefault("phase", "Pending")


def _fill_daemon_set(obj: JSONObject) -> None:
    # Upstream's conversion adds this before field management, so the writer owns it. The strategy sets the number.
    obj.setdefault("metadata", {}).setdefault("annotations", {}).setdefault(TEMPLATE_GENERATION, "0")
    spec = _spec_with_template(obj)
    spec.setdefault("revisionHistoryLimit", 10)
    strategy = spec.setdefault("updateStrategy", {})
    if not strategy.get("type"):
        strategy["type"] = "RollingUpdate"
    if strategy["type"] == "RollingUpdate":
        rolling = strategy.setdefault("rollingUpdate", {})
        rolling.setdefault("maxUnavailable", 1)
        rolling.setdefault("maxSurge", 0)


def _fill_replication_controller(obj: JSONObject) -> None:
    """Default a ReplicationController's selector and labels from its pod template."""
    spec = obj.setdefault("spec", {})
    spec.setdefault("replicas", 1)
    template = spec.get("template")
    if template is None:
        return
    fill_template(template)
    labels = template["metadata"].get("labels")
    if labels:
        if not spec.get("selector"):
            spec["selector"] = dict(labels)
        metadata = obj.setdefault("metadata", {})
        if not metadata.get("labels"):
            metadata["labels"] = dict(labels)


DEFAULTS = {
    ("apps", "v1", "Deployment"): _fill_deployment,
    ("apps", "v1", "ReplicaSet"): _fill_replica_set,
    ("apps", "v1", "StatefulSet"): _fill_stateful_set,
    ("apps", "v1", "DaemonSet"): _fill_daemon_set,
    ("", "v1", "ReplicationController"): _fill_replication_controller,
}
