"""Per-index backoff of Indexed Jobs (backoffLimitPerIndex): failure counts, failed indexes and retry times.

An index's failure count is an annotation on its newest pod, so the last failed pod keeps its finalizer until its
replacement carries the count.
"""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.job import indexes
from sextant._systems.kubernetes.controllers.job.accounting import is_failed
from sextant._systems.kubernetes.controllers.job.failures import (
    FinishedCondition,
    delay_after,
    finished_at,
    matching_rule,
)

type Pods = list[JSONObject]

FAILURES = "batch.kubernetes.io/job-index-failure-count"
IGNORED_FAILURES = "batch.kubernetes.io/job-index-ignored-failure-count"
_MAX_INT32 = (1 << 31) - 1


@dataclass(frozen=True, slots=True)
class IndexFailures:
    """The per-index failure state of an Indexed Job.

    ``failed`` has the indexes that failed permanently. ``held`` has the failed pods that keep their finalizer until
    they are replaced.
    """

    failed: set[int] = field(default_factory=set)
    held: dict[int, JSONObject] = field(default_factory=dict)

    @property
    def held_uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.held.values()}


def is_per_index(job: JSONObject) -> bool:
    return job["spec"].get("backoffLimitPerIndex") is not None


def index_failures(job: JSONObject, owned: Pods, done: set[int]) -> IndexFailures:
    """Compute an Indexed Job's per-index failures from its pods (``owned``) and succeeded indexes (``done``).

    The result is empty for a Job without backoffLimitPerIndex.
    """
    if not is_per_index(job):
        return IndexFailures()
    completions = job["spec"].get("completions") or 0
    noted = indexes.parse((job.get("status") or {}).get("failedIndexes") or "")
    failed = {index for index in noted if index < completions}
    broken = [
        (index, pod)
        for pod in owned
        if (index := indexes.index_of(pod)) is not None and index < completions and is_failed(job, pod)
    ]
    failed |= {index for index, pod in broken if _is_last_failure(job, pod)}
    active = {indexes.index_of(pod) for pod in owned if pods.is_active(pod)}
    held: dict[int, JSONObject] = {}
    for index, pod in broken:
        if index in done or index in failed or index in active:
            continue
        if index not in held or _order(pod) >= _order(held[index]):
            held[index] = pod
    return IndexFailures(failed, held)


def ending_of(job: JSONObject, failures: IndexFailures, done: set[int]) -> FinishedCondition | None:
    """Return the Failed condition of an Indexed Job whose failed indexes end it, otherwise None.

    They do so if they exceed ``maxFailedIndexes``, or if all other indexes have succeeded (are in ``done``).
    """
    spec, count = job["spec"], len(failures.failed)
    maximum = spec.get("maxFailedIndexes")
    if maximum is not None and count > maximum:
        text = "Job has exceeded the specified maximal number of failed indexes"
        return FinishedCondition("MaxFailedIndexesExceeded", text)
    if count and count + len(done) >= (spec.get("completions") or 0):
        return FinishedCondition("FailedIndexes", "Job has failed indexes")
    return None


def ready_again(wanted: list[int], failures: IndexFailures, now: float) -> tuple[list[int], float]:
    """Return those of the ``wanted`` Job indexes whose retry backoff has expired, and a delay in seconds.

    The delay is 0 if any index is ready, otherwise the shortest remaining backoff.
    """
    waits = {index: _seconds_left(failures.held.get(index), now) for index in wanted}
    ready = [index for index in wanted if not waits[index]]
    return ready, 0.0 if ready else min(waits.values(), default=0.0)


def counts_for(job: JSONObject, replaced: JSONObject | None) -> dict[str, str]:
    """Return the failure count annotations for the pod that replaces ``replaced``."""
    failures = ignored = 0
    if replaced is not None:
        failures, ignored = _count(replaced, FAILURES), _count(replaced, IGNORED_FAILURES)
        rule = matching_rule(job, replaced)
        if rule is not None and rule.action == "Ignore":
            ignored += 1
        else:
            failures += 1
    return {FAILURES: str(failures), **({IGNORED_FAILURES: str(ignored)} if ignored else {})}


def _is_last_failure(job: JSONObject, pod: JSONObject) -> bool:
    rule = matching_rule(job, pod)
    if rule is not None and rule.action in {"FailIndex", "Ignore"}:
        return rule.action == "FailIndex"
    return _count(pod, FAILURES) >= int(job["spec"]["backoffLimitPerIndex"])


def _order(pod: JSONObject) -> tuple[int, float]:
    return _count(pod, FAILURES) + _count(pod, IGNORED_FAILURES), finished_at(pod)


def _seconds_left(failed: JSONObject | None, now: float) -> float:
    if failed is None:
        return 0.0
    failures = _count(failed, FAILURES) + _count(failed, IGNORED_FAILURES) + 1
    return max(0.0, finished_at(failed) + delay_after(failures) - now)


def _count(pod: JSONObject, annotation: str) -> int:
    """Parse a pod's failure count annotation. Users can edit it, so an invalid value counts as 0."""
    text = annotations(pod).get(annotation, "")
    number = int(text) if text.isascii() and text.isdigit() and len(text) <= 10 else 0
    return number if number <= _MAX_INT32 else 0
