"""Status conditions. No I/O."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339

type Conditions = list[JSONObject]


def find(conditions: Conditions | None, kind: str) -> JSONObject | None:
    for condition in conditions or ():
        if condition["type"] == kind:
            return condition
    return None


def is_true(conditions: Conditions | None, kind: str) -> bool:
    condition = find(conditions, kind)
    return condition is not None and condition["status"] == "True"


def without(conditions: Conditions | None, kind: str) -> Conditions:
    return [condition for condition in conditions or () if condition["type"] != kind]


def make(kind: str, status: str, reason: str, message: str, now: float) -> JSONObject:
    return {
        "type": kind,
        "status": status,
        "reason": reason,
        "message": message,
        "lastTransitionTime": rfc3339(now),
    }


def with_condition(conditions: Conditions | None, new: JSONObject) -> Conditions:
    """Return the conditions with ``new`` set. lastTransitionTime changes only if the status does."""
    result: Conditions = []
    old = find(conditions, new["type"])
    if old is not None and old["status"] == new["status"]:
        new = {**new, "lastTransitionTime": old.get("lastTransitionTime") or new["lastTransitionTime"]}
    for condition in conditions or ():
        result.append(new if condition["type"] == new["type"] else condition)
    return result if old is not None else [*result, new]
