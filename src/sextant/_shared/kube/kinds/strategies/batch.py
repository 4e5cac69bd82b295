"""Strategies of Job and CronJob: generated selectors, immutable templates, schedules."""

import re
import zoneinfo
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.labels import SelectorError, selector_from_label_selector
from sextant._shared.kube.apimachinery.validation import dns1123_label
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import all_of, enum, max_bytes, struct
from sextant._shared.kube.kinds.strategies.generic import METADATA, SPEC, Strategy, changed
from sextant._shared.kube.kinds.strategies.jobpolicies import check_policies
from sextant._shared.kube.kinds.strategies.podspec import check_template
from sextant._shared.kube.kinds.strategies.podwarnings import pod_warnings
from sextant._shared.kube.kinds.strategies.workloads import inherit_labels, label_mismatch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError, Path

_UID, _NAME = "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name"
_OLD_UID, _OLD_NAME = "controller-uid", "job-name"
_JOB_NUMBERS = ("parallelism", "completions", "activeDeadlineSeconds", "backoffLimit", "ttlSecondsAfterFinished")
_JOB_IMMUTABLE = (
    "selector",
    "completionMode",
    "podFailurePolicy",
    "backoffLimitPerIndex",
    "managedBy",
    "successPolicy",
)
_RESTART = ("OnFailure", "Never")
_SCHEDULING = ("nodeSelector", "tolerations", "schedulingGates")
_JOB_SPEC = struct(
    managedBy=all_of(checks.domain_prefixed_path, max_bytes(63)), completionMode=enum("NonIndexed", "Indexed")
)
_MANY_INDEXES = (
    "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes "
    "might not be able to track completedIndexes when a big number of indexes fail"
)
_MAX_CRON_NAME = 52
_MACROS = frozenset({"@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly"})
# minute, hour, day of month, month, day of week
_CRON_RANGES = ((0, 59), (0, 23), (1, 31), (1, 12), (0, 6))
_CRON_NUMBER = re.compile(r"\+?[0-9]{1,18}")
_MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec"
_DAYS = "sun mon tue wed thu fri sat"


class JobStrategy(Strategy):
    generation_fields = ("spec",)

    def prepare_create(self, obj: JSONObject) -> None:
        """Generate the job's unique selector and pod labels, unless ``manualSelector`` is set."""
        super().prepare_create(obj)
        spec = obj.setdefault("spec", {})
        if spec.get("manualSelector"):
            return
        uid, name = meta.uid(obj), meta.name(obj)
        labels = spec.setdefault("template", {}).setdefault("metadata", {}).setdefault("labels", {})
        for key, value in ((_OLD_NAME, name), (_NAME, name), (_OLD_UID, uid), (_UID, uid)):
            labels.setdefault(key, value)
        spec.setdefault("selector", {}).setdefault("matchLabels", {}).setdefault(_UID, uid)

    def default_for_storage(self, obj: JSONObject) -> None:
        inherit_labels(obj)

    def check(self, obj: JSONObject) -> list[FieldError]:
        return [*_check_generated_selector(obj), *_check_job(obj)]

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors = _check_job(new) + changed(after, before, _JOB_IMMUTABLE, SPEC)
        if after.get("completionMode") != "Indexed":
            errors += changed(after, before, ("completions",), SPEC)
        elif after.get("completions") not in (None, before.get("completions"), after.get("parallelism")):
            text = "can only be modified in tandem with spec.parallelism"
            errors.append(field.invalid(SPEC.child("completions"), after["completions"], text))
        return errors + _check_template_update(after.get("template") or {}, old)

    def warnings(self, obj: JSONObject) -> list[str]:
        return checks.dns_label_warnings(meta.name(obj)) + _job_warnings(obj, "spec")

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        return _job_warnings(new, "spec") if self.changes_generation(new, old) else []

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"status.successful": str((obj.get("status") or {}).get("succeeded") or 0)}


def _check_job(job: JSONObject) -> list[FieldError]:
    spec = job.get("spec") or {}
    errors, selector = check_job_spec(spec, SPEC), spec.get("selector")
    labels = meta.labels(spec.get("template") or {})
    problems = (
        [field.required(SPEC.child("selector"))]
        if selector is None
        else checks.selector(selector, SPEC.child("selector"))
    )
    if selector is None or not (problems or _matches(selector, labels)):
        problems.append(label_mismatch(labels))
    if spec.get("completionMode") == "Indexed" and (spec.get("completions") or 0) > 0:
        hostname = f"{meta.name(job)}-{spec['completions'] - 1}"
        if dns1123_label(hostname):
            text = f"will not able to create pod with invalid DNS label: {hostname}"
            errors.append(field.invalid(METADATA.child("name"), meta.name(job), text))
    return errors + problems


def _check_generated_selector(job: JSONObject) -> Iterator[FieldError]:
    spec = job.get("spec") or {}
    if spec.get("manualSelector") or (selector := spec.get("selector")) is None:
        return
    labels = meta.labels(spec.get("template") or {})
    expected = {_OLD_UID: meta.uid(job), _OLD_NAME: meta.name(job), _UID: meta.uid(job), _NAME: meta.name(job)}
    for key, value in expected.items():
        path = SPEC.child("template", "metadata", "labels").key(key)
        if key not in labels:
            yield field.required(path, f"must be '{value}'")
        elif labels[key] != value:
            yield field.invalid(path, labels, f"must be '{value}'")
    if not _matches(selector, expected):
        yield field.invalid(SPEC.child("selector"), selector, "`selector` not auto-generated")


def _job_warnings(job: JSONObject, path: str) -> list[str]:
    spec = job.get("spec") or {}
    is_large = (spec.get("completions") or 0) > 100_000 and (spec.get("parallelism") or 0) > 10_000
    found = [f"{path}: {_MANY_INDEXES}"] if is_large and spec.get("completionMode") == "Indexed" else []
    return found + pod_warnings(spec.get("template") or {}, f"{path}.template.")


def _matches(selector: JSONObject, labels: dict[str, str]) -> bool:
    try:
        return selector_from_label_selector(selector).matches(labels)
    except SelectorError:
        return False


def _check_template_update(template: JSONObject, old: JSONObject) -> list[FieldError]:
    """Check that the template is unchanged, except for the placement and resources of a suspended, idle Job."""
    before, status = (old.get("spec") or {}).get("template") or {}, old.get("status") or {}
    is_stopped = not status.get("startTime") or any(
        (condition.get("type"), condition.get("status")) == ("Suspended", "True")
        for condition in status.get("conditions") or ()
    )
    if not (old["spec"].get("suspend") and is_stopped and not status.get("active")):
        return [] if template == before else [field.immutable(SPEC.child("template"), template)]
    is_same = _without_placement(template.get("spec") or {}) == _without_placement(before.get("spec") or {})
    return [] if is_same else [field.immutable(SPEC.child("template", "spec"), template.get("spec"))]


def _without_placement(pod: JSONObject) -> JSONObject:
    fixed = {key: value for key, value in pod.items() if key not in _SCHEDULING}
    fixed["affinity"] = {**(pod.get("affinity") or {}), "nodeAffinity": None}
    for key in ("containers", "initContainers"):
        fixed[key] = [{**container, "resources": None} for container in pod.get(key) or ()]
    return fixed


def check_job_spec(spec: JSONObject, path: Path) -> list[FieldError]:
    errors = checks.not_negative(spec, _JOB_NUMBERS, path)
    errors += _JOB_SPEC(spec, path)
    if spec.get("completionMode") == "Indexed" and spec.get("completions") is None:
        errors.append(field.required(path.child("completions"), "when completion mode is Indexed"))
    errors += check_policies(spec, path)
    template = spec.get("template") or {}
    policy = (template.get("spec") or {}).get("restartPolicy")
    errors += check_template(template, path.child("template"), restart=("Always", *_RESTART))
    if policy == "Always":
        where = path.child("template", "spec", "restartPolicy")
        errors.append(field.required(where, 'valid values: "OnFailure", "Never"'))
    return errors


class CronJobStrategy(Strategy):
    generation_fields = ("spec",)

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec, name = obj.get("spec") or {}, meta.name(obj)
        errors: list[FieldError] = []
        if len(name) > _MAX_CRON_NAME:
            # Jobs get an 11-character suffix, and pods of jobs carry the job's name as a label.
            errors.append(
                field.invalid(METADATA.child("name"), name, f"must be no more than {_MAX_CRON_NAME} characters")
            )
        schedule = spec.get("schedule") or ""
        if not schedule:
            errors.append(field.required(SPEC.child("schedule"), ""))
        elif problem := schedule_problem(schedule):
            errors.append(field.invalid(SPEC.child("schedule"), schedule, problem))
        errors += _check_time_zone(spec.get("timeZone"))
        errors += checks.one_of(
            spec.get("concurrencyPolicy"), ("Allow", "Forbid", "Replace"), SPEC.child("concurrencyPolicy")
        )
        numbers = ("startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit")
        errors += checks.not_negative(spec, numbers, SPEC)
        job = (spec.get("jobTemplate") or {}).get("spec") or {}
        if job.get("selector") is not None:
            where = SPEC.child("jobTemplate", "spec", "selector")
            errors.append(field.invalid(where, job["selector"], "`selector` will be auto-generated"))
        if job.get("manualSelector"):
            where = SPEC.child("jobTemplate", "spec", "manualSelector")
            errors.append(field.not_supported(where, job["manualSelector"], ("nil", "false")))
        return errors + check_job_spec(job, SPEC.child("jobTemplate", "spec"))

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        """Validate a CronJob update.

        An unchanged schedule is not revalidated, so that CronJobs stored by Sextant 0.1, which accepted 7 for Sunday,
        can still be updated.
        """
        errors = self.check(new)
        if (new.get("spec") or {}).get("schedule") != (old.get("spec") or {}).get("schedule"):
            return errors
        return [error for error in errors if not _of_schedule(error)]

    def warnings(self, obj: JSONObject) -> list[str]:
        return checks.dns_label_warnings(meta.name(obj)) + self.warnings_on_update(obj, {})

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        template = (new.get("spec") or {}).get("jobTemplate") or {}
        return _job_warnings(template, "spec.jobTemplate.spec") if self.changes_generation(new, old) else []


def _of_schedule(error: FieldError) -> bool:
    return error.field == "spec.schedule"


def _check_time_zone(name: str | None) -> list[FieldError]:
    if name is None:
        return []
    path = SPEC.child("timeZone")
    if not name:
        return [field.invalid(path, name, "timeZone must be nil or non-empty string")]
    if name.lower() == "local":
        return [
            field.invalid(
                path, name, "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"
            )
        ]
    try:
        zoneinfo.ZoneInfo(name)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        return [field.invalid(path, name, f"unknown time zone {name}")]
    return []


def schedule_problem(schedule: str) -> str:
    """Return the error message for an invalid cron schedule, or "" if it is valid."""
    if "TZ" in schedule:
        return "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"
    if schedule.startswith("@every "):
        return _interval_problem(schedule)
    if schedule.startswith("@"):
        return "" if schedule in _MACROS else f"unrecognized descriptor: {schedule}"
    parts = schedule.split()
    if len(parts) != len(_CRON_RANGES):
        return f"expected exactly 5 fields, found {len(parts)}: [{' '.join(parts)}]"
    for position, (part, (low, high)) in enumerate(zip(parts, _CRON_RANGES, strict=True)):
        names = {3: _MONTHS, 4: _DAYS}.get(position, "").split()
        for piece in filter(None, part.split(",")):
            problem = _cron_problem(piece.lower(), low, high, names)
            if problem:
                return problem
    return ""


def _interval_problem(schedule: str) -> str:
    try:
        parse_seconds(schedule.removeprefix("@every "))
    except ValueError as error:
        return f"failed to parse duration {schedule}: {error}"
    return ""


def _cron_problem(piece: str, low: int, high: int, names: list[str]) -> str:
    span, slash, step = piece.partition("/")
    if slash and (not _CRON_NUMBER.fullmatch(step) or int(step) == 0):
        return f"step of range should be a positive number: {piece}"
    if span.partition("-")[0] in ("*", "?"):
        return ""
    ends = [str(names.index(end) + low) if end in names else end for end in span.split("-")]
    if len(ends) > 2 or not all(map(_CRON_NUMBER.fullmatch, ends)):
        return f"failed to parse int from {span}: strconv.Atoi: parsing {quote(span)}: invalid syntax"
    numbers = [int(end) for end in ends]
    if numbers[0] < low:
        return f"beginning of range ({numbers[0]}) below minimum ({low}): {piece}"
    if numbers[-1] > high:
        return f"end of range ({numbers[-1]}) above maximum ({high}): {piece}"
    if numbers[0] > numbers[-1]:
        return f"beginning of range ({numbers[0]}) beyond end of range ({numbers[-1]}): {piece}"
    return ""


STRATEGIES: dict[tuple[str, str], type[Strategy]] = {
    ("batch", "Job"): JobStrategy,
    ("batch", "CronJob"): CronJobStrategy,
}
