"""The CronJob controller's reconcile loop."""

from datetime import UTC, datetime
from email.utils import format_datetime

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import name, namespace, rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.runner import Result, Runner, controller_key
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CRONJOBS, JOBS
from sextant._shared.kube.client.response_status import is_already_exists, is_namespace_terminating, is_not_found
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.cronjob.planning import (
    TOO_MANY_MISSED,
    active_references,
    beyond_history,
    has_succeeded,
    is_scheduled,
    job_name,
    last_success,
    make_job,
    most_recent_schedule,
)
from sextant._systems.kubernetes.controllers.cronjob.schedule import ScheduleError, parse
from sextant._systems.kubernetes.controllers.job.planning import is_finished
from sextant._systems.kubernetes.controllers.own_writes import RETRY_SECONDS, OwnWrites
from sextant._systems.kubernetes.controllers.ownership import CONTROLLER_INDEX, by_controller

type Jobs = list[JSONObject]


class CronJobController:
    """Reconciles CronJobs: starts due jobs and prunes the job history."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._recorder = context.recorder
        cron_jobs, jobs = context.informers.informer(CRONJOBS), context.informers.informer(JOBS)
        self._cron_jobs, self._jobs = cron_jobs.store, jobs.store
        self._jobs.add_index(CONTROLLER_INDEX, by_controller)
        self._writes = OwnWrites(self._cron_jobs)
        self.runner = Runner("cronjob", self.sync, context.clock, concurrency=context.concurrency("cronjob"))
        self.runner.watch(cron_jobs)
        self.runner.watch(jobs, controller_key(CRONJOBS.kind))

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        cron_job = self._cron_jobs.get(key)
        if cron_job is None or cron_job["metadata"].get("deletionTimestamp"):
            return None
        if self._writes.is_behind(key):
            return Result(after=RETRY_SECONDS)
        owned = self._jobs.by_index(CONTROLLER_INDEX, cron_job["metadata"]["uid"])
        active = await self._active_jobs(cron_job, owned)
        status = {**(cron_job.get("status") or {})}
        wait = 0.0
        if not cron_job["spec"].get("suspend"):
            wait, active = await self._start_due(cron_job, active, status)
        if success := last_success(owned):
            status["lastSuccessfulTime"] = max(success, status.get("lastSuccessfulTime") or "")
        await self._write_status(key, cron_job, active, status)
        for job in beyond_history(cron_job, owned):
            await self._delete(cron_job, job)
        return Result(after=wait)

    async def _active_jobs(self, cron_job: JSONObject, owned: Jobs) -> Jobs:
        """Return the unfinished Jobs that the schedule started, and record events about the others.

        The concurrency policy applies only to these, whatever else ``status.active`` lists. Where that list and the
        cache disagree about a Job, the API server is asked.
        """
        listed = {reference.get("name", "") for reference in (cron_job.get("status") or {}).get("active") or ()}
        cached = {name(job): job for job in owned}
        running = {name(job) for job in owned if not is_finished(job)}
        active = []
        for one in sorted(listed | running):
            job = cached.get(one)
            if job is None or (one not in listed and is_scheduled(cron_job, job)):
                job = await find(self._client, JOBS, one, namespace(cron_job)) if one else None
            if job is None:
                if one in listed:
                    self._recorder.normal(cron_job, "MissingJob", f"Active job went missing: {one}")
            elif is_finished(job):
                condition = "Complete" if has_succeeded(job) else "Failed"
                self._recorder.normal(cron_job, "SawCompletedJob", f"Saw completed job: {one}, condition: {condition}")
            elif is_scheduled(cron_job, job):
                active.append(job)
            else:
                text = f"Saw a job that the controller did not create or forgot: {one}"
                self._recorder.warning(cron_job, "UnexpectedJob", text)
        return active

    async def _start_due(self, cron_job: JSONObject, active: Jobs, status: JSONObject) -> tuple[float, Jobs]:
        """Start the CronJob's Job if one is due and allowed to run.

        Returns the seconds until the next scheduled run, and the Jobs that are then active.
        """
        spec = cron_job["spec"]
        try:
            schedule = parse(spec["schedule"], spec.get("timeZone"))
        except ScheduleError as exc:
            self._recorder.warning(cron_job, "UnparseableSchedule", f"unparseable schedule: {exc}")
            return 0.0, active
        now = self._clock.now()
        due = most_recent_schedule(cron_job, schedule, now)
        wait = due.next.timestamp() - now if due.next else 0.0
        if due.next is None:
            text = f"invalid schedule: {spec['schedule']} : no day is ever like that"
            self._recorder.warning(cron_job, "InvalidSchedule", text)
        if due.missed > TOO_MANY_MISSED:
            self._recorder.warning(
                cron_job,
                "TooManyMissedTimes",
                (
                    f"too many missed start times: {due.missed}. Set or decrease .spec.startingDeadlineSeconds or "
                    f"check clock skew"
                ),
            )
        if due.time is None:
            return wait, active
        if due.is_too_late:
            missed = format_datetime(due.time.astimezone(UTC))
            self._recorder.warning(cron_job, "MissSchedule", f"Missed scheduled time to start a job: {missed}")
            return wait, active
        # The Job is there already if the status could not be written after its creation.
        if job_name(cron_job, due.time.timestamp()) not in map(name, active):
            policy = spec.get("concurrencyPolicy", "Allow")
            if policy == "Forbid" and active:
                text = "Not starting job because prior execution is running and concurrency policy is Forbid"
                self._recorder.normal(cron_job, "JobAlreadyActive", text)
                return wait, active
            if policy == "Replace":
                for job in active:
                    await self._delete(cron_job, job)
                active = []
            if created := await self._create(cron_job, due.time):
                active = [*active, created]
        status["lastScheduleTime"] = rfc3339(due.time.timestamp())
        return wait, active

    async def _create(self, cron_job: JSONObject, due: datetime) -> JSONObject | None:
        try:
            created = await self._client.create(JOBS, make_job(cron_job, due))
        except StatusError as exc:
            if is_already_exists(exc) or is_namespace_terminating(exc):
                return None
            self._recorder.warning(cron_job, "FailedCreate", f"Error creating job: {exc}")
            raise
        self._recorder.normal(cron_job, "SuccessfulCreate", f"Created job {created['metadata']['name']}")
        return created

    async def _delete(self, cron_job: JSONObject, job: JSONObject) -> None:
        options = DeleteOptions("Background", uid=job["metadata"]["uid"])
        try:
            await self._client.delete(JOBS, name(job), namespace(job), options=options)
        except StatusError as exc:
            if is_not_found(exc):
                return
            self._recorder.warning(cron_job, "FailedDelete", f"Deleted job: {exc}")
            raise
        self._recorder.normal(cron_job, "SuccessfulDelete", f"Deleted job {name(job)}")

    async def _write_status(self, key: str, cron_job: JSONObject, active: Jobs, status: JSONObject) -> None:
        status.pop("active", None)
        if active:
            status["active"] = active_references(active)
        if status != (cron_job.get("status") or {}):
            written = await self._client.update_status(CRONJOBS, {**cron_job, "status": status})
            self._writes.record(key, written)
