"""Pure functions that compute the desired size of each of a Deployment's ReplicaSets."""

import math

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations
from sextant._systems.kubernetes.controllers.deployment.revisions import DESIRED_REPLICAS, MAX_REPLICAS, by_age

type ReplicaSets = list[JSONObject]
type Sizes = dict[str, int]

type IntOrPercent = int | str


def replicas_of(obj: JSONObject) -> int:
    found: int = obj["spec"].get("replicas", 1)
    return found


def status_count(obj: JSONObject, field: str) -> int:
    found: int = (obj.get("status") or {}).get(field) or 0
    return found


def total_replicas(sets: ReplicaSets) -> int:
    return sum(replicas_of(replica_set) for replica_set in sets)


def total_status(sets: ReplicaSets, field: str) -> int:
    return sum(status_count(replica_set, field) for replica_set in sets)


def is_rolling(deployment: JSONObject) -> bool:
    kind: str = (deployment["spec"].get("strategy") or {}).get("type", "RollingUpdate")
    return kind == "RollingUpdate"


def fenceposts(deployment: JSONObject) -> tuple[int, int]:
    """Return (maxSurge, maxUnavailable) in pods. Surge rounds up, unavailable down, and they are never both 0."""
    rolling = (deployment["spec"].get("strategy") or {}).get("rollingUpdate") or {}
    desired = replicas_of(deployment)
    surge = resolve(rolling.get("maxSurge", "25%"), desired, round_up=True)
    unavailable = resolve(rolling.get("maxUnavailable", "25%"), desired, round_up=False)
    if surge == 0 and unavailable == 0:
        unavailable = 1
    return surge, unavailable


def resolve(value: IntOrPercent, total: int, *, round_up: bool) -> int:
    """Convert an integer or a percentage of ``total`` (an IntOrString) to a number of pods."""
    if isinstance(value, int):
        return value
    if value.endswith("%"):
        share = int(value[:-1]) * total / 100
        return math.ceil(share) if round_up else math.floor(share)
    return int(value)


def max_surge(deployment: JSONObject) -> int:
    return fenceposts(deployment)[0] if is_rolling(deployment) else 0


def max_unavailable(deployment: JSONObject) -> int:
    if not is_rolling(deployment) or replicas_of(deployment) == 0:
        return 0
    return min(fenceposts(deployment)[1], replicas_of(deployment))


def new_size(deployment: JSONObject, sets: ReplicaSets, new: JSONObject) -> int:
    """Return the next replica count of a Deployment's ``new`` ReplicaSet, as high as ``maxSurge`` allows.

    ``sets`` are all ReplicaSets of the Deployment.
    """
    desired = replicas_of(deployment)
    if not is_rolling(deployment) or replicas_of(new) > desired:
        return desired
    room = desired + max_surge(deployment) - total_replicas(sets)
    if room <= 0:
        return replicas_of(new)
    return replicas_of(new) + min(room, desired - replicas_of(new))


def old_sizes(deployment: JSONObject, sets: ReplicaSets, old: ReplicaSets, new: JSONObject) -> Sizes:
    """Return the next replica counts of a rolling update's ``old`` ReplicaSets, by name.

    ``sets`` are all ReplicaSets of the Deployment, including ``new``. Unhealthy replicas are removed first, then
    healthy ones as far as ``maxUnavailable`` allows.
    """
    if total_replicas(old) == 0:
        return {}
    minimum = replicas_of(deployment) - max_unavailable(deployment)
    new_unavailable = replicas_of(new) - status_count(new, "availableReplicas")
    room = total_replicas(sets) - minimum - new_unavailable
    if room <= 0:
        return {}
    sizes = _without_unhealthy(old, room)
    # The status of a set that was just scaled down still counts the pods that are about to stop.
    to_go = sum(min(status_count(one, "availableReplicas"), replicas_of(one)) for one in sets) - minimum
    for replica_set in by_age(old):
        name = replica_set["metadata"]["name"]
        size = sizes.get(name, replicas_of(replica_set))
        if to_go <= 0:
            break
        step = min(size, to_go)
        if step > 0:
            sizes[name] = size - step
            to_go -= step
    return sizes


def _without_unhealthy(old: ReplicaSets, room: int) -> Sizes:
    sizes: Sizes = {}
    for replica_set in by_age(old):
        if room <= 0:
            break
        size, available = replicas_of(replica_set), status_count(replica_set, "availableReplicas")
        step = min(room, size - available)
        if size and step > 0:
            sizes[replica_set["metadata"]["name"]] = size - step
            room -= step
    return sizes


def active_or_latest(new: JSONObject | None, old: ReplicaSets) -> JSONObject | None:
    """Return the only ReplicaSet that has replicas, or the newest if none has.

    Returns None if several have replicas.
    """
    active = [replica_set for replica_set in ([new] if new else []) + old if replicas_of(replica_set) > 0]
    if len(active) == 1:
        return active[0]
    if active:
        return None
    return new or next(iter(reversed(by_age(old))), None)


def is_saturated(deployment: JSONObject, new: JSONObject | None) -> bool:
    """Whether the new ReplicaSet has all of the Deployment's desired replicas, and all are available."""
    if new is None:
        return False
    desired = str(replicas_of(deployment))
    return (
        replicas_of(new) == replicas_of(deployment)
        and annotations(new).get(DESIRED_REPLICAS) == desired
        and status_count(new, "availableReplicas") == replicas_of(deployment)
    )


def needs_scaling(deployment: JSONObject, sets: ReplicaSets) -> bool:
    """Detect a scaling event: whether ``spec.replicas`` changed since an active ReplicaSet was last scaled."""
    desired = str(replicas_of(deployment))
    noted = (annotations(replica_set).get(DESIRED_REPLICAS) for replica_set in sets if replicas_of(replica_set) > 0)
    return any(value is not None and value != desired for value in noted)


def proportional_sizes(deployment: JSONObject, sets: ReplicaSets) -> Sizes:
    """Proportional scaling: spread a size change during a rollout over the active ReplicaSets.

    The rounding remainder goes to the largest; on a tie, to the newest when growing and the oldest when shrinking.
    """
    active = [replica_set for replica_set in sets if replicas_of(replica_set) > 0]
    total = total_replicas(active)
    desired = replicas_of(deployment)
    allowed = desired + max_surge(deployment) if desired > 0 else 0
    change = allowed - total
    ordered = by_age(active)
    if change > 0:
        ordered.reverse()
    ordered.sort(key=replicas_of, reverse=True)
    sizes: Sizes = {}
    added = 0
    for replica_set in ordered:
        part = _share(deployment, replica_set, allowed, total, change, added) if change else 0
        sizes[replica_set["metadata"]["name"]] = replicas_of(replica_set) + part
        added += part
    if ordered and change:
        first = ordered[0]["metadata"]["name"]
        sizes[first] = max(0, sizes[first] + change - added)
    return sizes


def _share(deployment: JSONObject, one: JSONObject, allowed: int, total: int, change: int, added: int) -> int:
    """Return how many replicas proportional scaling adds to the ReplicaSet ``one``; negative to remove.

    The Deployment's ReplicaSets go from ``total`` to ``allowed`` replicas. The result is capped at the overall
    ``change`` minus what other ReplicaSets have already taken (``added``).
    """
    size = replicas_of(one)
    if replicas_of(deployment) == 0:
        return -size
    noted = annotations(one).get(MAX_REPLICAS, "")
    before = int(noted) if noted.isdecimal() and int(noted) > 0 else total
    part = math.floor(size * allowed / before + 0.5) - size
    left = change - added
    return min(part, left) if change > 0 else max(part, left)
