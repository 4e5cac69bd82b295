"""Defaulting functions for the batch, autoscaling and scheduling API groups."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.kinds.defaults.pod import fill_template

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_MAX_INT32 = 2**31 - 1


def _fill_job(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    template = spec.setdefault("template", {})
    fill_template(template)
    if "completions" not in spec and "parallelism" not in spec:
        spec["completions"] = 1
    spec.setdefault("parallelism", 1)
    spec.setdefault("backoffLimit", _MAX_INT32 if "backoffLimitPerIndex" in spec else 6)
    spec.setdefault("completionMode", "NonIndexed")
    spec.setdefault("suspend", False)
    spec.setdefault("manualSelector", False)
    spec.setdefault("podReplacementPolicy", "TerminatingOrFailed" if spec.get("podFailurePolicy") is None else "Failed")
    _fill_failure_policy(spec)
    labels = template["metadata"].get("labels")
    metadata = obj.setdefault("metadata", {})
    if labels and not metadata.get("labels"):
        metadata["labels"] = labels  # the very map, as upstream: the labels that the template is given show in both


def _fill_cron_job(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    if not spec.get("concurrencyPolicy"):
        spec["concurrencyPolicy"] = "Allow"
    spec.setdefault("suspend", False)
    spec.setdefault("successfulJobsHistoryLimit", 3)
    spec.setdefault("failedJobsHistoryLimit", 1)
    # The job's own numbers are filled in when the job is created, its pod template now.
    job = spec.setdefault("jobTemplate", {})
    job.setdefault("metadata", {})
    fill_template(job.setdefault("spec", {}).setdefault("template", {}))
    _fill_failure_policy(job["spec"])


def _fill_failure_policy(spec: JSONObject) -> None:
    for rule in (spec.get("podFailurePolicy") or {}).get("rules") or []:
        for condition in rule.get("onPodConditions") or []:
            condition["status"] = condition.get("status") or "True"


def _fill_hpa_v1(obj: JSONObject) -> None:
    obj.setdefault("spec", {}).setdefault("minReplicas", 1)


def _fill_hpa_v2(obj: JSONObject) -> None:
    spec = obj.setdefault("spec", {})
    spec.setdefault("minReplicas", 1)
    if not spec.get("metrics"):
        target = {"type": "Utilization", "averageUtilization": 80}
        spec["metrics"] = [{"type": "Resource", "resource": {"name": "cpu", "target": target}}]
    behavior = spec.get("behavior")
    if isinstance(behavior, dict):
        up = behavior.setdefault("scaleUp", {})
        up.setdefault("stabilizationWindowSeconds", 0)
        _fill_scaling(up, [_policy("Pods", 4), _policy("Percent", 100)])
        _fill_scaling(behavior.setdefault("scaleDown", {}), [_policy("Percent", 100)])


def _policy(kind: str, value: int) -> dict[str, Any]:
    return {"type": kind, "value": value, "periodSeconds": 15}


def _fill_scaling(rules: JSONObject, policies: list[dict[str, Any]]) -> None:
    rules.setdefault("selectPolicy", "Max")
    if not rules.get("policies"):
        rules["policies"] = policies


def _fill_priority_class(obj: JSONObject) -> None:
    obj.setdefault("preemptionPolicy", "PreemptLowerPriority")


DEFAULTS = {
    ("batch", "v1", "Job"): _fill_job,
    ("batch", "v1", "CronJob"): _fill_cron_job,
    ("autoscaling", "v1", "HorizontalPodAutoscaler"): _fill_hpa_v1,
    ("autoscaling", "v2", "HorizontalPodAutoscaler"): _fill_hpa_v2,
    ("scheduling.k8s.io", "v1", "PriorityClass"): _fill_priority_class,
}
