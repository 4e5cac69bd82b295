"""Pure decision functions of the CronJob controller."""

from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, controller_of, labels, parse_rfc3339, rfc3339
from sextant._shared.kube.client.resources import CRONJOBS
from sextant._systems.kubernetes.controllers.cronjob.schedule import Interval, Schedule
from sextant._systems.kubernetes.controllers.job.planning import is_finished
from sextant._systems.kubernetes.controllers.ownership import controller_reference

type Jobs = list[JSONObject]

SCHEDULED_AT = "batch.kubernetes.io/cronjob-scheduled-timestamp"
TOO_MANY_MISSED = 100


@dataclass(frozen=True, slots=True)
class MissedSchedules:
    """A CronJob's missed runs. ``time`` is the most recent one to start, if any; ``missed`` is their count."""

    time: datetime | None
    missed: int
    next: datetime | None
    is_too_late: bool = False


def most_recent_schedule(cron_job: JSONObject, schedule: Schedule | Interval, now: float) -> MissedSchedules:
    """Find the most recent missed schedule time. Earlier missed times are not run."""
    moment = datetime.fromtimestamp(now, UTC)
    status, spec = cron_job.get("status") or {}, cron_job["spec"]
    since = parse_rfc3339(status.get("lastScheduleTime") or cron_job["metadata"]["creationTimestamp"])
    deadline = spec.get("startingDeadlineSeconds")
    if isinstance(schedule, Interval):
        return _due_by_interval(schedule.seconds, since, now, deadline)
    earliest = datetime.fromtimestamp(since, UTC)
    if deadline is not None:
        earliest = max(earliest, moment - timedelta(seconds=float(deadline)))
    latest: datetime | None = None
    missed = 0
    for found in schedule.between(earliest, moment):
        latest = found
        missed += 1
        if missed > TOO_MANY_MISSED * 10:
            # After years of sleep counting is pointless: begin near the present.
            latest = _last_before(schedule, moment)
            break
    is_too_late = latest is not None and deadline is not None and latest + timedelta(seconds=float(deadline)) < moment
    return MissedSchedules(latest, missed, schedule.next_after(moment), is_too_late)


def _due_by_interval(seconds: int, since: float, now: float, deadline: int | None) -> MissedSchedules:
    missed = max(0, int((now - since) // seconds))
    latest = datetime.fromtimestamp(since + missed * seconds, UTC)
    is_too_late = deadline is not None and latest.timestamp() + deadline < now
    return MissedSchedules(latest if missed else None, missed, latest + timedelta(seconds=seconds), is_too_late)


def _last_before(schedule: Schedule, moment: datetime) -> datetime | None:
    for days in (1 / 24, 1, 32, 366):
        found = list(schedule.between(moment - timedelta(days=days), moment))
        if found:
            return found[-1]
    return None


def job_name(cron_job: JSONObject, due: float) -> str:
    """Return the name of the Job for the Unix time ``due``."""
    return f"{cron_job['metadata']['name']}-{int(due) // 60}"


def is_scheduled(cron_job: JSONObject, job: JSONObject) -> bool:
    """Whether the CronJob started ``job`` on its schedule. It also owns the Jobs that were started from it by hand."""
    if (controller_of(job) or {}).get("uid") != cron_job["metadata"]["uid"]:
        return False
    try:
        due = datetime.fromisoformat(annotations(job).get(SCHEDULED_AT, "")).timestamp()
    except ValueError:
        return False
    return bool(job["metadata"]["name"] == job_name(cron_job, due))


def make_job(cron_job: JSONObject, due: datetime) -> JSONObject:
    """Build a CronJob's Job for the scheduled time ``due``.

    The name contains the scheduled minute, so a retry cannot create the Job twice.
    """
    metadata, template = cron_job["metadata"], cron_job["spec"]["jobTemplate"]
    return {
        "metadata": {
            "name": job_name(cron_job, due.timestamp()),
            "namespace": metadata["namespace"],
            "labels": dict(labels(template)),
            "annotations": {**annotations(template), SCHEDULED_AT: _local_stamp(cron_job, due)},
            "ownerReferences": [controller_reference(cron_job, CRONJOBS)],
        },
        "spec": deepcopy(template["spec"]),
    }


def _local_stamp(cron_job: JSONObject, due: datetime) -> str:
    if not cron_job["spec"].get("timeZone"):
        return rfc3339(due.timestamp())
    return due.astimezone(ZoneInfo(cron_job["spec"]["timeZone"])).isoformat().replace("+00:00", "Z")


def active_references(active: Jobs) -> list[JSONObject]:
    """Return object references to Jobs, for the CronJob's ``status.active``."""
    return [
        {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "name": job["metadata"]["name"],
            "namespace": job["metadata"]["namespace"],
            "uid": job["metadata"]["uid"],
        }
        for job in active
    ]


def has_succeeded(job: JSONObject) -> bool:
    found = (job.get("status") or {}).get("conditions") or ()
    return any(condition["type"] == "Complete" and condition["status"] == "True" for condition in found)


def beyond_history(cron_job: JSONObject, owned: Jobs) -> Jobs:
    """Return the finished Jobs that exceed the CronJob's history limits, oldest first."""
    spec = cron_job["spec"]
    ended = sorted(
        (job for job in owned if is_finished(job)),
        key=lambda job: ((job.get("status") or {}).get("startTime") or "", job["metadata"]["name"]),
    )
    succeeded = [job for job in ended if has_succeeded(job)]
    failed = [job for job in ended if not has_succeeded(job)]
    doomed: Jobs = []
    for jobs, limit in (
        (succeeded, spec.get("successfulJobsHistoryLimit", 3)),
        (failed, spec.get("failedJobsHistoryLimit", 1)),
    ):
        doomed += jobs[: max(0, len(jobs) - limit)]
    return doomed


def last_success(owned: Jobs) -> str | None:
    """Return the completion time of the most recent successful Job, or None."""
    times = [
        job["status"]["completionTime"] for job in owned if has_succeeded(job) and job["status"].get("completionTime")
    ]
    return max(times, default=None)
