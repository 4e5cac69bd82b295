"""A Job has failed or cannot finish, or a CronJob starts no Jobs."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.projects import awaits_start
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.calls import is_working
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    RECENT_SECONDS,
    containers,
    is_live,
    is_superseded,
    pod_finding,
    shows_progress,
    status_of,
    workload,
)
from sextant._tools.diagnosis.snapshot import Snapshot, last_seen
from sextant._tools.diagnosis.wording import from_condition, from_event, kubectl, listing, shorten

_SIDECAR_SECONDS = 15
_SLACK_SECONDS = 30
_SKIP_EVENTS = ("JobAlreadyActive", "TooManyMissedTimes", "MissSchedule")
_CRON_EVENTS = (*_SKIP_EVENTS, "UnparseableSchedule", "UnknownTimeZone")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for job in snapshot.all("Job"):
        failed = condition(job, "Failed", "True") or condition(job, "FailureTarget", "True")
        if failed and not is_superseded(snapshot, job) and not meta.deletion_timestamp(job):
            yield _failure(snapshot, job, failed)
        for pod in filter(is_live, snapshot.owned_of_kind(job, "Pod")):
            yield from _lingering(snapshot, pod)
    for obj in (*snapshot.all("Job"), *snapshot.all("CronJob")):
        ref = ObjectRef.of(obj)
        if obj["spec"].get("suspend") and not awaits_start(obj):
            yield Finding(ref, f"the {ref.kind} is suspended", "Set spec.suspend to false.", severity="info")
        elif obj["spec"].get("parallelism") == 0 and not status_of(obj).get("completionTime"):
            yield Finding(
                ref, "the Job starts no pods: its parallelism is 0", "Raise spec.parallelism.", severity="info"
            )
        elif ref.kind == "CronJob":
            for event in snapshot.events(obj, *_CRON_EVENTS)[-1:]:
                is_over = event["reason"] == "JobAlreadyActive" and not status_of(obj).get("active")
                if not is_over and last_seen(event) > status_of(obj).get("lastScheduleTime", ""):
                    yield _skipped_runs(snapshot, obj, event)


def _skipped_runs(snapshot: Snapshot, cron_job: JSONObject, event: JSONObject) -> Finding:
    ref = ObjectRef.of(cron_job)
    evidence = (from_event(event),)
    cause = f"the CronJob skips its runs: {shorten(event.get('message', ''))}"
    is_overlap = cron_job["spec"].get("concurrencyPolicy") == "Forbid" and event["reason"] in _SKIP_EVENTS
    if is_overlap and _keeps_pace(snapshot, cron_job):
        step = "Its runs outlast its period. If none may be skipped, change the schedule or concurrencyPolicy."
        return Finding(ref, cause, step, evidence, severity="info")
    step = "End the running Job, or correct the schedule and startingDeadlineSeconds."
    return Finding(ref, cause, step, evidence, severity="warning", depends_on=(ref,))


def _keeps_pace(snapshot: Snapshot, cron_job: JSONObject) -> bool:
    """Whether a CronJob's current run has not lasted much longer than its completed ones.

    Without a completed run, it must be seen to work.
    """
    jobs = snapshot.owned_of_kind(cron_job, "Job")
    succeeded = status_of(cron_job).get("lastSuccessfulTime")
    ages = [(snapshot.age_of(job), status_of(job)) for job in jobs]
    lasted = [age - snapshot.age(status["completionTime"]) for age, status in ages if status.get("completionTime")]
    current = [age for age, status in ages if status.get("active")] or ([snapshot.age(succeeded)] if succeeded else [])
    if lasted:
        return bool(current) and max(current) <= 2 * max(lasted) + _SLACK_SECONDS
    works = succeeded or any(is_working(snapshot, pod) for job in jobs for pod in snapshot.owned_of_kind(job, "Pod"))
    return bool(works and current) and max(current) < RECENT_SECONDS


def _failure(snapshot: Snapshot, job: JSONObject, failed: JSONObject) -> Finding:
    ref = ObjectRef.of(job)
    evidence = (from_condition(job, failed),)
    if failed.get("reason") == "DeadlineExceeded":
        cause = f"the Job was stopped at its activeDeadlineSeconds of {job['spec'].get('activeDeadlineSeconds')}"
        step = "Find out whether the work hangs. If it only needs more time, raise the deadline."
    else:
        cause = f"the Job has failed: {failed.get('message') or failed.get('reason')}"
        step = f"Read its log: {kubectl('logs', ref)}"
        if not snapshot.owned_of_kind(job, "Pod"):
            step = "Its pods and their logs are gone: run it again with restartPolicy: Never, which keeps them."
    return Finding(workload(snapshot, job), cause, step, evidence, (ref,), depends_on=(ref,))


def _lingering(snapshot: Snapshot, pod: JSONObject) -> Iterator[Finding]:
    names = {spec["name"] for spec in pod["spec"]["containers"]}
    regular = [container for container in containers(pod) if container.name in names]
    done = [found for found in regular if found.terminated.get("exitCode") == 0]
    active = [found for found in regular if found.running]
    running = listing(found.name for found in active)
    if done and active and snapshot.age(done[0].terminated.get("finishedAt")) > _SIDECAR_SECONDS:
        is_busy = all(shows_progress(snapshot, one) and not one.spec.get("ports") for one in active)
        yield pod_finding(
            snapshot,
            pod,
            f"the Job does not complete: container {done[0].name} has finished, but {running} keeps running",
            f"If {running} is a sidecar, move it to initContainers with restartPolicy: Always.",
            [Evidence("status", f"container {done[0].name} exited with code 0", ObjectRef.of(pod))],
            severity="info" if is_busy else "warning",
        )
