"""The ``kube_pod_*`` metrics of kube-state-metrics."""

from collections.abc import Iterator
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.prometheus.kubestate.fields import (
    Point,
    at,
    counts,
    labelled,
    one_of,
    optional,
    owners,
    resources,
    texts,
    times,
    truth,
)

_REASONS: Final = (
    "Evicted NodeAffinity NodeLost PreemptionByScheduler SchedulingGated Shutdown TerminationByKubelet "
    "UnexpectedAdmissionError"
)
_CONDITIONS: Final = {
    "Ready": "ready",
    "PodScheduled": "scheduled",
    "Initialized": "initialized",
    "ContainersReady": "container_ready",
}


def pod(obj: JSONObject) -> Iterator[Point]:
    controller: JSONObject = next(
        (reference for reference in at(obj, "metadata.ownerReferences", ()) if reference.get("controller")), {}
    )
    info = texts(
        obj,
        host_ip="status.hostIP",
        pod_ip="status.podIP",
        node="spec.nodeName",
        priority_class="spec.priorityClassName",
    )
    info["host_network"] = "true" if at(obj, "spec.hostNetwork") else "false"
    yield Point("info", 1, info | texts(controller, created_by_kind="kind", created_by_name="name"))
    yield from owners(obj)
    yield from times(obj, start_time="status.startTime", deletion_timestamp="metadata.deletionTimestamp")
    yield Point("restart_policy", 1, texts(obj, type="spec.restartPolicy"))
    yield Point("service_account", 1, texts(obj, service_account="spec.serviceAccountName"))
    yield Point("scheduler", 1, texts(obj, name="spec.schedulerName"))
    for volume in at(obj, "spec.volumes", ()):
        if claim := volume.get("persistentVolumeClaim"):
            labels = {"volume": volume["name"], "persistentvolumeclaim": claim["claimName"]}
            yield Point("spec_volumes_persistentvolumeclaims_info", 1, labels)
            yield Point("spec_volumes_persistentvolumeclaims_readonly", claim.get("readOnly", 0), labels)
    yield from _status(obj)
    for prefix, field in (("container", "container"), ("init_container", "initContainer")):
        statuses = {status["name"]: status for status in at(obj, f"status.{field}Statuses", ())}
        for spec in at(obj, f"spec.{field}s", ()):
            points = _container(spec, statuses.get(spec["name"]), info["node"])
            for point in labelled(points, {"container": spec["name"]}):
                yield point._replace(name=f"{prefix}_{point.name}")


def _status(obj: JSONObject) -> Iterator[Point]:
    yield from one_of("status_phase", "phase", at(obj, "status.phase"), "Pending Running Succeeded Failed Unknown")
    yield from one_of("status_qos_class", "qos_class", at(obj, "status.qosClass"), "BestEffort Burstable Guaranteed")
    found = at(obj, "status.conditions", ())
    reasons = {at(obj, "status.reason"), *(condition.get("reason") for condition in found)}
    yield from (Point("status_reason", reason in reasons, {"reason": reason}) for reason in _REASONS.split())
    for condition in found:
        name, is_true = _CONDITIONS.get(condition.get("type")), condition.get("status") == "True"
        if name in ("ready", "scheduled"):
            yield from truth(f"status_{name}", "condition", condition)
        if name and is_true:
            yield from times(condition, **{f"status_{name}_time": "lastTransitionTime"})
        elif name == "scheduled":
            yield Point("status_unschedulable")
    ends = [at(status, "state.terminated.finishedAt", "") for status in at(obj, "status.containerStatuses", ())]
    yield from times({"last": max(ends, default="")}, completion_time="last")


def _container(spec: JSONObject, status: JSONObject | None, node: str) -> Iterator[Point]:
    for kind in ("requests", "limits"):
        yield from labelled(resources(f"resource_{kind}", at(spec, f"resources.{kind}", {})), {"node": node})
    if status is None:
        return
    info = texts(status, image="image", image_id="imageID", container_id="containerID")
    yield Point("info", 1, info | texts(spec, image_spec="image"))
    yield from counts(status, status_ready="ready", status_restarts_total="restartCount")
    for state in ("running", "waiting", "terminated"):
        yield Point(f"status_{state}", at(status, f"state.{state}") is not None)
        yield from times(status, state_started=f"state.{state}.startedAt")
        if reason := at(status, f"state.{state}.reason"):
            yield Point(f"status_{state}_reason", 1, {"reason": reason})
    if last := at(status, "lastState.terminated"):
        yield Point("status_last_terminated_reason", 1, texts(last, reason="reason"))
        yield from optional(last, status_last_terminated_exitcode="exitCode")
        yield from times(last, status_last_terminated_timestamp="finishedAt")
