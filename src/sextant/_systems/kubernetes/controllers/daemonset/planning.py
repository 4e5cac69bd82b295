"""Pure decision functions of the DaemonSet controller: pods to create and delete, and the status."""

from collections import Counter
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, labels
from sextant._shared.kube.kinds.defaults.workloads import TEMPLATE_GENERATION
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.daemonset.placement import placement, target_node
from sextant._systems.kubernetes.controllers.deployment.scaling import resolve
from sextant._systems.kubernetes.controllers.history import HASH_LABEL

type Pods = list[JSONObject]

# What ``count_node`` counts besides the fields of the status.
OUTDATED = "outdated"
UNSETTLED = "unsettled"
_REVISION = "revision "


@dataclass(slots=True)
class DaemonPlan:
    """The actions of one DaemonSet sync. ``create`` holds node names."""

    create: list[str] = field(default_factory=list)
    delete: Pods = field(default_factory=list)


def by_target(owned: Pods) -> dict[str, Pods]:
    found: dict[str, Pods] = {}
    for pod in owned:
        found.setdefault(target_node(pod), []).append(pod)
    return found


def plan(
    daemon_set: JSONObject, nodes: list[JSONObject], owned: Pods, digest: str, now: float, *, desired: int = 0
) -> DaemonPlan:
    """Decide which pods one DaemonSet sync creates and deletes.

    ``owned`` are the DaemonSet's pods, and ``digest`` is the hash of its current revision. Each eligible node first
    gets its pod; then outdated pods are replaced as far as availability allows. ``nodes`` may omit nodes that have just
    one available pod; ``desired`` is then the number of all eligible nodes.
    """
    result = DaemonPlan()
    placed = by_target([_with_effective_hash(pod, daemon_set, digest) for pod in owned])
    rolling = _rolling_update(daemon_set)
    is_surging = rolling is not None and resolve(rolling.get("maxSurge", 0), 1, round_up=True) > 0
    wanted: dict[str, Pods] = {}
    for node in nodes:
        name = node["metadata"]["name"]
        should_run, may_continue = placement(daemon_set, node)
        if not may_continue:
            continue
        there = placed.pop(name, [])
        result.delete += _surplus(there, digest if is_surging and should_run else None)
        if should_run:
            wanted[name] = [pod for pod in there if pods.is_active(pod)]
            if not there:
                result.create.append(name)
    result.delete += [pod for there in placed.values() for pod in there if not pods.is_terminating(pod)]
    if result.create or result.delete or rolling is None:
        return result
    update = _Update(wanted, digest, daemon_set["spec"].get("minReadySeconds") or 0, now)
    limit = update_limit(daemon_set, desired or len(wanted))
    return update.surge(limit) if is_surging else update.replace(limit)


def update_limit(daemon_set: JSONObject, desired: int) -> int:
    """Return on how many of ``desired`` nodes a rolling update may work at a time."""
    rolling = _rolling_update(daemon_set) or {}
    surge = resolve(rolling.get("maxSurge", 0), desired, round_up=True)
    return surge or max(1, resolve(rolling.get("maxUnavailable", 1), desired, round_up=True))


def _rolling_update(daemon_set: JSONObject) -> JSONObject | None:
    strategy = daemon_set["spec"].get("updateStrategy") or {}
    return (strategy.get("rollingUpdate") or {}) if strategy.get("type", "RollingUpdate") == "RollingUpdate" else None


def _surplus(there: Pods, surging_to: str | None) -> Pods:
    """Return the excess pods among ``there``, a DaemonSet's pods on one node.

    One pod is kept. During a surge update to the revision hash ``surging_to``, one old and one new pod are kept. A
    terminated pod is always excess; deleting it triggers its replacement.
    """
    alive = [pod for pod in there if not pods.is_terminating(pod)]
    kept: set[bool] = set()
    doomed: Pods = []
    for pod in sorted(alive, key=lambda pod: (not pods.is_ready(pod), pod["metadata"]["creationTimestamp"])):
        is_new = labels(pod).get(HASH_LABEL, "") == surging_to
        if pods.is_finished(pod) or is_new in kept:
            doomed.append(pod)
        else:
            kept.add(is_new)
    return doomed


@dataclass(frozen=True, slots=True)
class _Update:
    """A DaemonSet rolling update to the revision with the hash ``digest``.

    ``active`` maps each node that should run a daemon pod to its pods.
    """

    active: dict[str, Pods]
    digest: str
    min_ready_seconds: int
    now: float

    def replace(self, max_unavailable: int) -> DaemonPlan:
        """Delete old pods: unavailable ones at once, available ones within ``max_unavailable``."""
        unavailable = sum(not self._serves(there) for there in self.active.values())
        old = [pod for there in self.active.values() for pod in there if not self._is_new(pod)]
        idle = [pod for pod in old if not self._serves([pod])]
        serving = [pod for pod in old if self._serves([pod])]
        return DaemonPlan(delete=idle + serving[: max(0, max_unavailable - unavailable)])

    def surge(self, max_surge: int) -> DaemonPlan:
        """Plan a surge update: start new pods beside the old ones, on at most ``max_surge`` nodes at a time.

        An old pod is kept for as long as it is needed.
        """
        result = DaemonPlan()
        waiting: list[str] = []
        surged = 0
        for name, there in self.active.items():
            old, new = [pod for pod in there if not self._is_new(pod)], [pod for pod in there if self._is_new(pod)]
            if not old:
                continue
            if not new:
                (waiting if self._serves(old) else result.create).append(name)
            elif self._serves(new) or not self._serves(old):
                result.delete += old
            else:
                surged += 1
        result.create += waiting[: max(0, max_surge - surged)]
        return result

    def _is_new(self, pod: JSONObject) -> bool:
        return labels(pod).get(HASH_LABEL) == self.digest

    def _serves(self, some: Pods) -> bool:
        return any(pods.is_available(pod, self.min_ready_seconds, self.now) for pod in some)


def _with_effective_hash(pod: JSONObject, daemon_set: JSONObject, digest: str) -> JSONObject:
    """Count a pod of the current template generation as of the current revision, like upstream's ``IsPodUpdated``.

    An upgrade of Kubernetes can add a revision without a change of the template, and replaces no pod for it.
    """
    generation = labels(pod).get("pod-template-generation")
    if generation is None or generation != annotations(daemon_set).get(TEMPLATE_GENERATION):
        return pod
    return pod | {"metadata": pod["metadata"] | {"labels": labels(pod) | {HASH_LABEL: digest}}}


def next_status(daemon_set: JSONObject, nodes: list[JSONObject], owned: Pods, digest: str, now: float) -> JSONObject:
    """Compute a DaemonSet's status from scratch, from all nodes and its pods (``owned``).

    ``digest`` is the hash of its current revision.
    """
    placed, total = by_target(owned), Counter[str]()
    for node in nodes:
        total += count_node(daemon_set, node, placed.get(node["metadata"]["name"], []), digest, now)
    return status_of(daemon_set, total)


def count_node(daemon_set: JSONObject, node: JSONObject | None, there: Pods, digest: str, now: float) -> Counter[str]:
    """Return one node's contribution to the DaemonSet's status counters.

    ``there`` are the DaemonSet's pods on the node, and ``digest`` is its current revision hash. ``node`` is None if it
    no longer exists. The result also counts the pods per revision, whether a rolling update has work to do on the
    node, and whether the node is unsettled: it has anything but one available pod.
    """
    counts = Counter(_REVISION + labels(pod).get(HASH_LABEL, "") for pod in there)
    if node is None:
        return counts
    there = [_with_effective_hash(pod, daemon_set, digest) for pod in there]
    if not placement(daemon_set, node)[0]:
        return counts + Counter(numberMisscheduled=bool(there))
    min_ready = daemon_set["spec"].get("minReadySeconds") or 0
    old = [pod for pod in there if labels(pod).get(HASH_LABEL) != digest]
    counts[OUTDATED] = _rolling_update(daemon_set) is not None and any(map(pods.is_active, old))
    is_available = any(pods.is_available(pod, min_ready, now) for pod in there)
    counts[UNSETTLED] = not (is_available and len(there) == 1 and pods.is_active(there[0]))
    return counts + Counter(
        desiredNumberScheduled=1,
        currentNumberScheduled=bool(there),
        updatedNumberScheduled=len(old) < len(there),
        numberReady=any(map(pods.is_ready, there)),
        numberAvailable=is_available,
    )


def status_of(daemon_set: JSONObject, total: Counter[str]) -> JSONObject:
    required = ("desiredNumberScheduled", "currentNumberScheduled", "numberMisscheduled", "numberReady")
    optional = {name: total[name] for name in ("updatedNumberScheduled", "numberAvailable")}
    optional["numberUnavailable"] = total["desiredNumberScheduled"] - total["numberAvailable"]
    return {
        **{name: total[name] for name in required},
        **{name: value for name, value in optional.items() if value},
        "observedGeneration": daemon_set["metadata"].get("generation", 0),
    }


def revisions_in_use(total: Counter[str]) -> set[str]:
    return {name.removeprefix(_REVISION) for name in total if name.startswith(_REVISION)}
