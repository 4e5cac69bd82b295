"""Table printers for workloads: apps, batch, autoscaling, replication controllers and disruption budgets."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.table import human_duration
from sextant._shared.kube.kinds.printers.cells import (
    NONE,
    UNKNOWN,
    UNSET,
    Printer,
    age,
    columns,
    condition_is_true,
    labels,
    name_of,
    part,
    seconds_of,
    selector,
    since,
    template_containers,
)

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_TEMPLATE_WIDE = "Containers,Images,Selector"
_REPLICAS = columns("Name,Desired:i,Current:i,Ready:i,Age", _TEMPLATE_WIDE)


def _deployment(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    return [
        name_of(obj),
        f"{status.get('readyReplicas') or 0}/{spec.get('replicas') or 0}",
        status.get("updatedReplicas") or 0,
        status.get("availableReplicas") or 0,
        age(obj, now),
        *template_containers(obj),
        selector(spec.get("selector")),
    ]


def _replicas(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    counts = [spec.get("replicas") or 0, status.get("replicas") or 0, status.get("readyReplicas") or 0]
    return [name_of(obj), *counts, age(obj, now), *template_containers(obj)]


def _replica_set(obj: JSONObject, now: float) -> list[Any]:
    return [*_replicas(obj, now), selector(part(obj, "spec", "selector"))]


def _replication_controller(obj: JSONObject, now: float) -> list[Any]:
    return [*_replicas(obj, now), labels(part(obj, "spec", "selector"))]


def _stateful_set(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    ready = f"{status.get('readyReplicas') or 0}/{spec.get('replicas') or 0}"
    return [name_of(obj), ready, age(obj, now), *template_containers(obj)]


def _daemon_set(obj: JSONObject, now: float) -> list[Any]:
    status = obj.get("status") or {}
    fields = (
        "desiredNumberScheduled",
        "currentNumberScheduled",
        "numberReady",
        "updatedNumberScheduled",
        "numberAvailable",
    )
    return [
        name_of(obj),
        *(status.get(name) or 0 for name in fields),
        labels(part(obj, "spec", "template", "spec", "nodeSelector")),
        age(obj, now),
        *template_containers(obj),
        selector(part(obj, "spec", "selector")),
    ]


_JOB_CONDITIONS = ("Complete", "Failed")
_LATER_JOB_CONDITIONS = ("Suspended", "FailureTarget", "SuccessCriteriaMet")


def job_status(obj: JSONObject) -> str:
    for kind in _JOB_CONDITIONS:
        if condition_is_true(obj, kind):
            return kind
    if meta.deletion_timestamp(obj):
        return "Terminating"
    return next((kind for kind in _LATER_JOB_CONDITIONS if condition_is_true(obj, kind)), "Running")


def _job(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    succeeded, completions = status.get("succeeded") or 0, spec.get("completions")
    parallelism = spec.get("parallelism") or 0
    if completions is not None:
        done = f"{succeeded}/{completions}"
    else:
        done = f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"
    return [
        name_of(obj),
        job_status(obj),
        done,
        _duration(status, now),
        age(obj, now),
        *template_containers(obj),
        selector(spec.get("selector")),
    ]


def _duration(status: JSONObject, now: float) -> str:
    started = seconds_of(status.get("startTime"))
    if started is None:
        return ""
    finished = seconds_of(status.get("completionTime"))
    return human_duration((now if finished is None else finished) - started)


def _cron_job(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    last = status.get("lastScheduleTime")
    suspend = spec.get("suspend")
    job = spec.get("jobTemplate") or {}
    return [
        name_of(obj),
        spec.get("schedule") or "",
        spec.get("timeZone") or NONE,
        UNSET if suspend is None else str(suspend),
        len(status.get("active") or []),
        since(last, now) if last else NONE,
        age(obj, now),
        *template_containers(job),
        selector(part(job, "spec", "selector")),
    ]


def _disruption_budget(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    bounds = (str(spec[key]) if key in spec else "N/A" for key in ("minAvailable", "maxUnavailable"))
    return [name_of(obj), *bounds, status.get("disruptionsAllowed") or 0, age(obj, now)]


def _autoscaler(obj: JSONObject, now: float) -> list[Any]:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    target = spec.get("scaleTargetRef") or {}
    minimum = spec.get("minReplicas")
    return [
        name_of(obj),
        f"{target.get('kind', '')}/{target.get('name', '')}",
        _targets(obj),
        UNSET if minimum is None else str(minimum),
        spec.get("maxReplicas") or 0,
        status.get("currentReplicas") or 0,
        age(obj, now),
    ]


def _targets(obj: JSONObject) -> str:
    spec, status = obj.get("spec") or {}, obj.get("status") or {}
    if obj.get("apiVersion") == "autoscaling/v1":
        current = status.get("currentCPUUtilizationPercentage")
        wanted = spec.get("targetCPUUtilizationPercentage")
        return f"cpu: {_percent(current)}/{'<auto>' if wanted is None else f'{wanted}%'}"
    current = status.get("currentMetrics") or []
    rows = [
        _target(metric, current[i] if i < len(current) else {}) for i, metric in enumerate(spec.get("metrics") or [])
    ]
    if not rows:
        return NONE
    limit = 2
    return ", ".join(rows[:limit]) + (f" + {len(rows) - limit} more..." if len(rows) > limit else "")


def _target(metric: JSONObject, status: JSONObject) -> str:
    kind = metric.get("type") or ""
    source = kind[:1].lower() + kind[1:]
    wanted = part(metric, source, "target")
    current = part(status, source, "current")
    prefix = f"{part(metric, source).get('name')}: " if kind in ("Resource", "ContainerResource") else ""
    if wanted.get("averageValue") is not None:
        suffix = " (avg)" if kind in ("External", "Object") else ""
        return f"{prefix}{current.get('averageValue') or UNKNOWN}/{wanted['averageValue']}{suffix}"
    if prefix:
        utilization = wanted.get("averageUtilization")
        goal = "<auto>" if utilization is None else f"{utilization}%"
        return f"{prefix}{_percent(current.get('averageUtilization'))}/{goal}"
    if kind in ("External", "Object"):
        return f"{current.get('value') or UNKNOWN}/{wanted.get('value')}"
    return "<unknown type>"


def _percent(value: int | None) -> str:
    return UNKNOWN if value is None else f"{value}%"


def _scale(obj: JSONObject, now: float) -> list[Any]:
    desired = part(obj, "spec").get("replicas") or 0
    return [name_of(obj), desired, part(obj, "status").get("replicas") or 0, age(obj, now)]


def _controller_revision(obj: JSONObject, now: float) -> list[Any]:
    owner = meta.controller_of(obj)
    shown = NONE
    if owner is not None:
        group = owner.get("apiVersion", "").rpartition("/")[0]
        kind = owner.get("kind", "").lower()
        shown = f"{kind}.{group}/{owner.get('name')}" if group else f"{kind}/{owner.get('name')}"
    return [name_of(obj), shown, obj.get("revision") or 0, age(obj, now)]


PRINTERS = {
    ("apps", "Deployment"): Printer(columns("Name,Ready,Up-to-date:i,Available:i,Age", _TEMPLATE_WIDE), _deployment),
    ("apps", "ReplicaSet"): Printer(_REPLICAS, _replica_set),
    ("", "ReplicationController"): Printer(_REPLICAS, _replication_controller),
    ("apps", "StatefulSet"): Printer(columns("Name,Ready,Age", "Containers,Images"), _stateful_set),
    ("apps", "DaemonSet"): Printer(
        columns("Name,Desired:i,Current:i,Ready:i,Up-to-date:i,Available:i,Node Selector,Age", _TEMPLATE_WIDE),
        _daemon_set,
    ),
    ("apps", "ControllerRevision"): Printer(columns("Name,Controller,Revision:i,Age"), _controller_revision),
    ("batch", "Job"): Printer(columns("Name,Status,Completions,Duration,Age", _TEMPLATE_WIDE), _job),
    ("batch", "CronJob"): Printer(
        columns("Name,Schedule,Timezone,Suspend:b,Active:i,Last Schedule,Age", _TEMPLATE_WIDE), _cron_job
    ),
    ("policy", "PodDisruptionBudget"): Printer(
        columns("Name,Min Available,Max Unavailable,Allowed Disruptions:i,Age"), _disruption_budget
    ),
    ("autoscaling", "HorizontalPodAutoscaler"): Printer(
        columns("Name,Reference,Targets,MinPods,MaxPods,Replicas:i,Age"), _autoscaler
    ),
    ("autoscaling", "Scale"): Printer(columns("Name,Desired:i,Available:i,Age"), _scale),
}
