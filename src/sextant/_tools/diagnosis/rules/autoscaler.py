"""A HorizontalPodAutoscaler cannot scale its target."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import Code, Finding, ObjectRef
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition, kubectl, near_misses, shorten

_METRICS_SECONDS = 120


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for autoscaler in snapshot.all("HorizontalPodAutoscaler"):
        ref = ObjectRef.of(autoscaler)
        scaled = autoscaler["spec"]["scaleTargetRef"]
        target = ObjectRef.named_by(scaled, ref.namespace)
        unable = condition(autoscaler, "AbleToScale", "False")
        blocked = unable or condition(autoscaler, "ScalingActive", "False") or {}
        evidence = (from_condition(autoscaler, blocked),) if blocked else ()
        limited = condition(autoscaler, "ScalingLimited", "True") or {}
        if not snapshot.find(target) and snapshot.has_read(target.kind, ref.namespace):
            step = f"Correct scaleTargetRef: {kubectl('edit', ref)}"
            yield Finding(ref, f"its target {target} does not exist", step, (*evidence, *near_misses(snapshot, target)))
        elif (blocked or not snapshot.in_namespace("LimitRange", ref.namespace)) and (
            lacking := _missing_request(autoscaler, snapshot.find(target))
        ):
            cause = f"it cannot compute utilization: container {lacking[0]} of {target} has no {lacking[1]} request"
            yield Finding(ref, cause, f"Set resources.requests.{lacking[1]} on every container.", evidence, (target,))
        elif blocked.get("reason", "ScalingDisabled") != "ScalingDisabled":
            is_custom = any(kind in blocked["reason"] for kind in ("External", "Object", "Pods", "Selector"))
            if unable or is_custom or snapshot.age(blocked.get("lastTransitionTime")) > _METRICS_SECONDS:
                cause = f"it cannot scale: {shorten(blocked.get('message', ''), 300)}"
                step = "Check its target, and that a metrics server or adapter serves the metric."
                # Only a target without ready pods explains a lack of metrics.
                needs = () if status_of(snapshot.find(target) or {}).get("readyReplicas") else (target,)
                yield Finding(ref, cause, step, evidence, (target,), "warning", depends_on=needs).coded(
                    Code.NEEDS_METRICS
                )
        elif limited.get("reason") == "TooManyReplicas":
            cause = f"it wants more than its maxReplicas of {autoscaler['spec']['maxReplicas']}"
            yield Finding(
                ref,
                cause,
                "If the load is real, raise maxReplicas.",
                (from_condition(autoscaler, limited),),
                (target,),
                "info",
            ).coded(Code.NEEDS_METRICS)


def _missing_request(autoscaler: JSONObject, target: JSONObject | None) -> tuple[str, str] | None:
    """Return a container and a resource for which a utilization target has no request to refer to."""
    if (
        not target
        or target["kind"] not in ("Deployment", "StatefulSet", "ReplicaSet")
        or condition(autoscaler, "ScalingActive", "True")
    ):
        return None
    spec = template_of(target)["spec"]
    for metric in autoscaler["spec"].get("metrics") or ():
        resource = metric.get("resource") or {}
        if (resource.get("target") or {}).get("type") == "Utilization" and not spec.get("resources"):
            for container in spec["containers"]:
                amounts = container.get("resources") or {}
                if all(resource["name"] not in (amounts.get(kind) or {}) for kind in ("requests", "limits")):
                    return container["name"], resource["name"]
    return None
