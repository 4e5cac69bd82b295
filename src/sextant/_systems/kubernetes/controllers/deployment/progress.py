"""Pure functions for a Deployment's status: replica counts, conditions and the progress deadline."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339, rfc3339
from sextant._systems.kubernetes.controllers import conditions
from sextant._systems.kubernetes.controllers.deployment.scaling import (
    max_unavailable,
    replicas_of,
    status_count,
    total_status,
)

type ReplicaSets = list[JSONObject]

PROGRESSING, AVAILABLE, REPLICA_FAILURE = "Progressing", "Available", "ReplicaFailure"
TIMED_OUT, NEW_AVAILABLE, PAUSED, RESUMED = (
    "ProgressDeadlineExceeded",
    "NewReplicaSetAvailable",
    "DeploymentPaused",
    "DeploymentResumed",
)
# A deadline of this value means none.
NO_DEADLINE = 2**31 - 1


def condition(kind: str, status: str, reason: str, message: str, now: float) -> JSONObject:
    return {**conditions.make(kind, status, reason, message, now), "lastUpdateTime": rfc3339(now)}


def has_deadline(deployment: JSONObject) -> bool:
    deadline: int = deployment["spec"].get("progressDeadlineSeconds", NO_DEADLINE)
    return deadline != NO_DEADLINE


def counts(deployment: JSONObject, sets: ReplicaSets, new: JSONObject | None) -> JSONObject:
    """Compute the replica counts of a Deployment's status, without conditions.

    ``sets`` are all its ReplicaSets; ``new`` is the one for the current pod template, if any.
    """
    old = deployment.get("status") or {}
    available, total = total_status(sets, "availableReplicas"), sum(replicas_of(replica_set) for replica_set in sets)
    numbers = {
        "replicas": total_status(sets, "replicas"),
        "updatedReplicas": status_count(new, "replicas") if new else 0,
        "readyReplicas": total_status(sets, "readyReplicas"),
        "availableReplicas": available,
        "unavailableReplicas": max(total - available, 0),
        "collisionCount": old.get("collisionCount") or 0,
    }
    status = {key: value for key, value in numbers.items() if value}
    # Zero is written too: an absent count is unknown, and makes the sum unknown.
    synced = (replica_set["status"] for replica_set in sets if status_count(replica_set, "observedGeneration"))
    if all("terminatingReplicas" in reported for reported in synced):
        status["terminatingReplicas"] = total_status(sets, "terminatingReplicas")
    return {"observedGeneration": deployment["metadata"].get("generation", 0), **status}


def next_status(deployment: JSONObject, sets: ReplicaSets, new: JSONObject | None, now: float) -> JSONObject:
    """Compute a Deployment's status: replica counts, and all conditions except Progressing, which is kept.

    ``sets`` are all its ReplicaSets; ``new`` is the one for the current pod template, if any.
    """
    status = counts(deployment, sets, new)
    found = list((deployment.get("status") or {}).get("conditions") or ())
    if status.get("availableReplicas", 0) >= replicas_of(deployment) - max_unavailable(deployment):
        available = condition(
            AVAILABLE, "True", "MinimumReplicasAvailable", "Deployment has minimum availability.", now
        )
    else:
        available = condition(
            AVAILABLE, "False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.", now
        )
    found = with_condition(found, available)
    return status | {"conditions": found}


def with_condition(found: list[JSONObject], new: JSONObject) -> list[JSONObject]:
    """Return the conditions ``found`` with ``new`` set.

    A condition of the same type, status and reason is left as it is, so that it keeps its timestamps.
    """
    old = conditions.find(found, new["type"])
    if old is not None and (old["status"], old.get("reason")) == (new["status"], new["reason"]):
        return found
    return conditions.with_condition(found, new)


def rollout_status(deployment: JSONObject, sets: ReplicaSets, new: JSONObject | None, now: float) -> JSONObject:
    """Compute a Deployment's full status during a rollout, including the Progressing condition.

    ``sets`` are all its ReplicaSets; ``new`` is the one for the current pod template, if any.
    """
    status = next_status(deployment, sets, new, now)
    found = status["conditions"]
    if not has_deadline(deployment):
        found = conditions.without(found, PROGRESSING)
    else:
        found = _judged(deployment, status, new, found, now)
    found = conditions.without(found, REPLICA_FAILURE)
    if failure := _replica_failure(sets, new):
        found = with_condition(found, {**failure, "lastUpdateTime": rfc3339(now)})
    return status | {"conditions": found}


def _judged(
    deployment: JSONObject, status: JSONObject, new: JSONObject | None, found: list[JSONObject], now: float
) -> list[JSONObject]:
    current = conditions.find(found, PROGRESSING)
    is_known_complete = (
        status.get("replicas", 0) == status.get("updatedReplicas", 0)
        and current is not None
        and current.get("reason") == NEW_AVAILABLE
    )
    if is_known_complete:
        return found
    subject = f'ReplicaSet "{new["metadata"]["name"]}"' if new else f'Deployment "{deployment["metadata"]["name"]}"'
    if is_complete(deployment, status):
        return with_condition(
            found, condition(PROGRESSING, "True", NEW_AVAILABLE, f"{subject} has successfully progressed.", now)
        )
    if has_progressed(deployment, status):
        fresh = condition(PROGRESSING, "True", "ReplicaSetUpdated", f"{subject} is progressing.", now)
        if current is not None and current["status"] == "True":
            fresh["lastTransitionTime"] = current.get("lastTransitionTime") or fresh["lastTransitionTime"]
        # The time of the update must move with each step: the deadline counts from there.
        return [*conditions.without(found, PROGRESSING), fresh]
    if has_timed_out(deployment, status, found, now):
        return with_condition(
            found, condition(PROGRESSING, "False", TIMED_OUT, f"{subject} has timed out progressing.", now)
        )
    return found


def is_complete(deployment: JSONObject, status: JSONObject) -> bool:
    desired = replicas_of(deployment)
    return bool(
        status.get("updatedReplicas", 0) == desired
        and status.get("replicas", 0) == desired
        and status.get("availableReplicas", 0) == desired
        and status.get("observedGeneration", 0) >= deployment["metadata"].get("generation", 0)
    )


def has_progressed(deployment: JSONObject, status: JSONObject) -> bool:
    """Whether the newly computed ``status`` shows rollout progress over the Deployment's stored status.

    Progress means more updated, ready or available replicas, or fewer old ones.
    """
    old = deployment.get("status") or {}

    def number(source: JSONObject, field: str) -> int:
        return int(source.get(field) or 0)

    def of_old_sets(source: JSONObject) -> int:
        return number(source, "replicas") - number(source, "updatedReplicas")

    return (
        number(status, "updatedReplicas") > number(old, "updatedReplicas")
        or of_old_sets(status) < of_old_sets(old)
        or number(status, "readyReplicas") > number(old, "readyReplicas")
        or number(status, "availableReplicas") > number(old, "availableReplicas")
    )


def has_timed_out(deployment: JSONObject, status: JSONObject, found: list[JSONObject], now: float) -> bool:
    """Whether the rollout has made no progress for longer than ``progressDeadlineSeconds``.

    ``status`` is the newly computed status, and ``found`` are the Deployment's conditions.
    """
    current = conditions.find(found, PROGRESSING)
    if current is None or current.get("reason") == NEW_AVAILABLE or is_complete(deployment, status):
        return False
    if current.get("reason") == TIMED_OUT:
        return True
    since = parse_rfc3339(current["lastUpdateTime"])
    return bool(since + float(deployment["spec"]["progressDeadlineSeconds"]) < now)


def seconds_to_deadline(deployment: JSONObject, status: JSONObject, now: float) -> float:
    """Return the seconds until the progress deadline must be checked, or 0 if never."""
    current = conditions.find(status.get("conditions"), PROGRESSING)
    if (
        not has_deadline(deployment)
        or current is None
        or current.get("reason") in {NEW_AVAILABLE, TIMED_OUT, PAUSED}
        or is_complete(deployment, status)
    ):
        return 0.0
    since = parse_rfc3339(current["lastUpdateTime"])
    # One second more: the recorded time has whole seconds only.
    return max(since + float(deployment["spec"]["progressDeadlineSeconds"]) - now + 1, 1.0)


def paused_conditions(deployment: JSONObject, now: float) -> list[JSONObject] | None:
    """Return the conditions with Progressing updated for a pause or resume, or None if nothing changes."""
    if not has_deadline(deployment):
        return None
    found = list((deployment.get("status") or {}).get("conditions") or ())
    current = conditions.find(found, PROGRESSING)
    if current is not None and current.get("reason") == TIMED_OUT:
        return None
    is_paused = bool(deployment["spec"].get("paused"))
    was_paused = current is not None and current.get("reason") == PAUSED
    if is_paused and not was_paused:
        return with_condition(found, condition(PROGRESSING, "Unknown", PAUSED, "Deployment is paused", now))
    if not is_paused and was_paused:
        return with_condition(found, condition(PROGRESSING, "Unknown", RESUMED, "Deployment is resumed", now))
    return None


def _replica_failure(sets: ReplicaSets, new: JSONObject | None) -> JSONObject | None:
    """Return the new ReplicaSet's ReplicaFailure condition, or else that of any other ReplicaSet."""
    for condition in ([new] if new else []) + sets:
        if failure := conditions.find((condition.get("status") or {}).get("conditions"), REPLICA_FAILURE):
            return failure
    return None
