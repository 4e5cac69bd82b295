"""The success policy of Indexed Jobs, by which a Job succeeds before all its indexes have."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.controllers.job import indexes
from sextant._systems.kubernetes.controllers.job.failures import FinishedCondition


def ending_of(job: JSONObject, done: set[int]) -> FinishedCondition | None:
    """Return the Job's success condition if a rule of its ``successPolicy`` matches, otherwise None.

    ``done`` are the completion indexes that have succeeded.
    """
    rules = (job["spec"].get("successPolicy") or {}).get("rules") or ()
    for position, rule in enumerate(rules if done else ()):
        if _matches(rule, done, job["spec"].get("completions") or 0):
            return FinishedCondition("SuccessPolicy", f"Matched rules at index {position}", is_success=True)
    return None


def _matches(rule: JSONObject, done: set[int], completions: int) -> bool:
    count = rule.get("succeededCount")
    if rule.get("succeededIndexes") is None:
        return count is not None and len(done) >= count
    # Intervals are counted, not listed: a rule may name millions of indexes.
    wanted = [(first, min(last, completions - 1)) for first, last in indexes.intervals(rule["succeededIndexes"])]
    total = sum(max(0, last - first + 1) for first, last in wanted)
    reached = sum(any(first <= index <= last for first, last in wanted) for index in done)
    return total > 0 and (reached == total or (count is not None and reached >= count))
