"""Validation of a Job's status updates: counters, indexes, times, and the order and finality of conditions."""

from collections.abc import Iterator
from itertools import pairwise

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.jobpolicies import parse_indexes

_STATUS = Path("status")
_FINAL_CONDITIONS = ("Failed", "Complete", "FailureTarget", "SuccessCriteriaMet")
_EXCLUSIVE_CONDITIONS = (
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
)
_INTERIM_CONDITIONS = {"Failed": "FailureTarget", "Complete": "SuccessCriteriaMet"}


def check_job_status(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    spec, status, before = new.get("spec") or {}, new.get("status") or {}, old.get("status") or {}
    yield from checks.not_negative(status, status, _STATUS)
    yield from _check_conditions(conditions_with(status, "True"), conditions_with(before, "True"))
    yield from _check_times(spec, status, before)
    yield from _check_indexes(spec, status, before)
    # An elastic job may be scaled down, which forgets the successes of the removed indexes.
    is_elastic = spec.get("completionMode") == "Indexed" and spec.get("completions") == spec.get("parallelism")
    for name in ("failed",) if is_elastic else ("failed", "succeeded"):
        if (status.get(name) or 0) < (before.get(name) or 0):
            yield field.invalid(_STATUS.child(name), status.get(name) or 0, f"cannot decrease the {name} counter")
    if (status.get("ready") or 0) > (status.get("active") or 0):
        yield field.invalid(_STATUS.child("ready"), status.get("ready") or 0, "cannot set more ready pods than active")
    uncounted, path = status.get("uncountedTerminatedPods") or {}, _STATUS.child("uncountedTerminatedPods")
    uids = [(where, uid) for name in ("succeeded", "failed") for uid, where in checks.strings(uncounted, name, path)]
    yield from (field.invalid(where, uid, "must not be empty") for where, uid in uids if not uid)
    yield from checks.duplicates(uids)
    if conditions_with(status, "True") & {"Complete", "Failed"}:
        yield from _check_finished(spec, status)


def conditions_with(status: JSONObject, value: str) -> set[str]:
    """Return the types of the conditions whose status is ``value``."""
    return {condition.get("type") for condition in status.get("conditions") or () if condition.get("status") == value}


def _check_conditions(now: set[str], before: set[str]) -> Iterator[FieldError]:
    problems = [
        f"cannot set {first}=True and {second}=true conditions"
        for first, second in _EXCLUSIVE_CONDITIONS
        if first in now and second in now
    ]
    problems += [
        f"cannot set {terminal}=True condition without the {interim}=true condition"
        for terminal, interim in _INTERIM_CONDITIONS.items()
        if terminal in now and interim not in now
    ]
    problems += [
        f"cannot disable the terminal {name}=True condition" for name in _FINAL_CONDITIONS if name in before - now
    ]
    return (field.invalid(_STATUS.child("conditions"), field.OMITTED, text) for text in problems)


def _check_times(spec: JSONObject, status: JSONObject, before: JSONObject) -> Iterator[FieldError]:
    start, completion = (_seconds(status, name) for name in ("startTime", "completionTime"))
    path, shown = _STATUS.child("completionTime"), status.get("completionTime")
    is_complete = "Complete" in conditions_with(status, "True")
    if completion is None:
        if is_complete:
            yield field.required(path, "completionTime is required for Complete jobs")
    elif not is_complete:
        yield field.invalid(path, shown, "cannot set completionTime when there is no Complete=True condition")
    elif start is not None and completion < start:
        yield field.invalid(path, shown, "must be equal to or after `startTime`")
    elif _seconds(before, "completionTime") not in (None, completion):
        yield field.immutable(path, shown)
    is_resuming = "Suspended" in conditions_with(before, "True") & conditions_with(status, "False")
    if _seconds(before, "startTime") not in (None, start) and not spec.get("suspend") and not is_resuming:
        text = "field is immutable for unsuspended job once set"
        yield field.invalid(_STATUS.child("startTime"), status.get("startTime"), text)


def _seconds(status: JSONObject, name: str) -> float | None:
    text = status.get(name)
    return meta.parse_rfc3339(text) if text else None


def _check_indexes(spec: JSONObject, status: JSONObject, before: JSONObject) -> Iterator[FieldError]:
    names = ("completedIndexes", "failedIndexes")
    if all(status.get(name) == before.get(name) for name in names):
        return
    if status.get("completedIndexes") and spec.get("completionMode") != "Indexed":
        text = "cannot set non-empty completedIndexes when non-indexed completion mode"
        yield field.invalid(_STATUS.child("completedIndexes"), status["completedIndexes"], text)
    if status.get("failedIndexes") is not None and spec.get("backoffLimitPerIndex") is None:
        text = "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        yield field.invalid(_STATUS.child("failedIndexes"), status["failedIndexes"], text)
    intervals: list[range] = []
    for name in names if spec.get("completions") is not None else ():
        try:
            intervals += parse_indexes(status.get(name) or "", spec["completions"])
        except ValueError as error:
            if status[name] != before.get(name):
                yield field.invalid(_STATUS.child(name), status[name], f"error parsing {name}: {error}")
    intervals.sort(key=lambda interval: interval.start)
    if shared := [later.start for earlier, later in pairwise(intervals) if later.start in earlier]:
        text = f"failedIndexes and completedIndexes overlap at index: {shared[0]}"
        yield field.invalid(_STATUS.child("failedIndexes"), status["failedIndexes"], text)


def _check_finished(spec: JSONObject, status: JSONObject) -> Iterator[FieldError]:
    for name in ("active", "terminating"):
        if (status.get(name) or 0) > 0:
            yield field.invalid(_STATUS.child(name), status[name], f"{name}>0 is invalid for finished job")
    if not status.get("startTime") and not (spec.get("suspend") and spec.get("completions") == 0):
        yield field.required(_STATUS.child("startTime"), "startTime is required for finished job")
    uncounted = status.get("uncountedTerminatedPods") or {}
    if any(uncounted.values()):
        yield field.invalid(_STATUS.child("uncountedTerminatedPods"), uncounted, "must be empty for finished job")
