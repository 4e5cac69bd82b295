"""The kube-state-metrics of workloads: the objects that manage pods."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.prometheus.kubestate.fields import (
    Point,
    at,
    conditions,
    counts,
    optional,
    owners,
    texts,
    times,
    truth,
)


def _generations(obj: JSONObject) -> Iterator[Point]:
    return counts(
        obj, metadata_generation="metadata.generation", status_observed_generation="status.observedGeneration"
    )


def _replicas(obj: JSONObject, *states: str) -> Iterator[Point]:
    paths = {f"status_replicas_{state}": f"status.{state}Replicas" for state in states}
    return counts(obj, status_replicas="status.replicas", **paths)


def deployment(obj: JSONObject) -> Iterator[Point]:
    yield from _generations(obj)
    yield from _replicas(obj, "ready", "available", "unavailable", "updated")
    yield from counts(obj, spec_replicas="spec.replicas", spec_paused="spec.paused")
    yield from conditions(obj, reason="reason")
    yield from owners(obj)


def replica_set(obj: JSONObject) -> Iterator[Point]:
    yield from _generations(obj)
    yield from counts(
        obj,
        spec_replicas="spec.replicas",
        status_replicas="status.replicas",
        status_ready_replicas="status.readyReplicas",
        status_fully_labeled_replicas="status.fullyLabeledReplicas",
    )
    yield from owners(obj)


def stateful_set(obj: JSONObject) -> Iterator[Point]:
    yield from _generations(obj)
    yield from _replicas(obj, "ready", "available", "current", "updated")
    yield from optional(obj, replicas="spec.replicas", ordinals_start="spec.ordinals.start")
    yield Point("status_current_revision", 1, texts(obj, revision="status.currentRevision"))
    yield Point("status_update_revision", 1, texts(obj, revision="status.updateRevision"))


def daemon_set(obj: JSONObject) -> Iterator[Point]:
    yield from _generations(obj)
    for state in ("current", "desired", "updated"):
        yield Point(f"status_{state}_number_scheduled", at(obj, f"status.{state}NumberScheduled", 0))
    for state in ("available", "misscheduled", "ready", "unavailable"):
        yield Point(f"status_number_{state}", at(obj, f"status.number{state.title()}", 0))


def job(obj: JSONObject) -> Iterator[Point]:
    yield Point("info")
    yield from owners(obj)
    yield from optional(
        obj,
        spec_parallelism="spec.parallelism",
        spec_completions="spec.completions",
        spec_active_deadline_seconds="spec.activeDeadlineSeconds",
    )
    yield from counts(
        obj, status_active="status.active", status_succeeded="status.succeeded", status_failed="status.failed"
    )
    yield from times(obj, status_start_time="status.startTime", status_completion_time="status.completionTime")
    for condition in at(obj, "status.conditions", ()):
        if condition.get("type") in ("Complete", "Failed"):
            yield from truth(condition["type"].lower(), "condition", condition)


def cron_job(obj: JSONObject) -> Iterator[Point]:
    info = texts(obj, schedule="spec.schedule", concurrency_policy="spec.concurrencyPolicy")
    yield Point("info", 1, info | {"timezone": at(obj, "spec.timeZone", "local")})
    yield Point("status_active", len(at(obj, "status.active", ())))
    yield from counts(obj, spec_suspend="spec.suspend")
    yield from optional(
        obj,
        spec_starting_deadline_seconds="spec.startingDeadlineSeconds",
        spec_successful_job_history_limit="spec.successfulJobsHistoryLimit",
        spec_failed_job_history_limit="spec.failedJobsHistoryLimit",
    )
    yield from times(
        obj,
        status_last_schedule_time="status.lastScheduleTime",
        status_last_successful_time="status.lastSuccessfulTime",
    )


def autoscaler(obj: JSONObject) -> Iterator[Point]:
    target = at(obj, "spec.scaleTargetRef", {})
    yield Point(
        "info",
        1,
        texts(target, scaletargetref_api_version="apiVersion", scaletargetref_kind="kind", scaletargetref_name="name"),
    )
    yield from counts(
        obj,
        metadata_generation="metadata.generation",
        spec_min_replicas="spec.minReplicas",
        spec_max_replicas="spec.maxReplicas",
        status_current_replicas="status.currentReplicas",
        status_desired_replicas="status.desiredReplicas",
    )
    yield from conditions(obj)


def disruption_budget(obj: JSONObject) -> Iterator[Point]:
    return counts(
        obj,
        status_current_healthy="status.currentHealthy",
        status_desired_healthy="status.desiredHealthy",
        status_pod_disruptions_allowed="status.disruptionsAllowed",
        status_expected_pods="status.expectedPods",
        status_observed_generation="status.observedGeneration",
    )
