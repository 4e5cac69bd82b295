"""The DaemonSet reconcile loop. It visits only the nodes where something changed or a rolling update is at work."""

import heapq
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import controller_of, labels, uid
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.runner import Result, Runner, controller_key
from sextant._shared.kube.client.resources import CONTROLLERREVISIONS, DAEMONSETS, NODES, PODS
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.daemonset.placement import pin, target_node
from sextant._systems.kubernetes.controllers.daemonset.planning import (
    OUTDATED,
    UNSETTLED,
    Pods,
    count_node,
    plan,
    revisions_in_use,
    status_of,
    update_limit,
)
from sextant._systems.kubernetes.controllers.history import HASH_LABEL, ControllerHistory, hash_of
from sextant._systems.kubernetes.controllers.incremental_sums import IncrementalSum
from sextant._systems.kubernetes.controllers.ownership import plan_claims
from sextant._systems.kubernetes.controllers.podcontrol import PodControl, pod_of
from sextant._systems.kubernetes.controllers.selectors import SelectorIndex, selector_of

BURST = 250
_TARGET_INDEX = "daemon-target"
_set_of = controller_key(DAEMONSETS.kind)


class DaemonSetController:
    """Reconciles DaemonSets: keeps one pod on every eligible node."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        informers = context.informers
        sets, nodes = informers.informer(DAEMONSETS), informers.informer(NODES)
        revisions, pod_informer = informers.informer(CONTROLLERREVISIONS), informers.informer(PODS)
        self._sets, self._nodes, self._pods = sets.store, nodes.store, pod_informer.store
        self._pods.add_index(_TARGET_INDEX, _by_target)
        self._selectors = SelectorIndex(sets.store)
        self._tallies: dict[str, IncrementalSum[str, str]] = {}  # per set, by the names of nodes
        self._history = ControllerHistory(context.client, DAEMONSETS, revisions.store)
        self.runner = Runner("daemonset", self.sync, context.clock, concurrency=context.concurrency("daemonset", 2))
        self._control = PodControl(context, DAEMONSETS, self.runner)
        self.runner.watch(revisions, _set_of)
        self.runner.watch(pod_informer, self._sets_for_pod)
        self.runner.watch(nodes, self._sets_for_node, when=_node_changed)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        daemon_set = self._sets.get(key)
        if daemon_set is None or daemon_set["metadata"].get("deletionTimestamp"):
            self._tallies.pop(key, None)
            return None
        digest = hash_of(await self._history.current(daemon_set))
        tally, now = self._tally(key, daemon_set, digest), self._clock.now()
        names = set(tally.stale)
        try:
            owned = self._recount(tally, daemon_set, digest, now)
            desired = tally.total["desiredNumberScheduled"]
            if tally.total[OUTDATED]:  # the nodes that may use up the update's limit, and those that are next
                unsettled = tally.parts(UNSETTLED)
                waiting = tally.parts(OUTDATED) - unsettled
                names.update(unsettled, heapq.nsmallest(update_limit(daemon_set, desired), waiting))
            self.runner.pace(key, len(names))
            names = await self._settle(daemon_set, names, digest, now, desired)
        except StatusError:  # refused pods are still desired
            await self._update_status(daemon_set, tally)
            raise
        finally:
            tally.stale |= names
        min_ready = daemon_set["spec"].get("minReadySeconds") or 0
        # No event tells when a pod has been ready for long enough.
        tally.stale.update(target_node(pod) for pod in owned if pods.seconds_to_available([pod], min_ready, now))
        await self._update_status(daemon_set, tally)
        await self._history.clean_up(daemon_set, {digest, *revisions_in_use(tally.total)})
        return Result(after=pods.seconds_to_available(owned, min_ready, now))

    async def _update_status(self, daemon_set: JSONObject, tally: IncrementalSum[str, str]) -> None:
        status = status_of(daemon_set, tally.total)
        if status != {name: value for name, value in (daemon_set.get("status") or {}).items() if name != "conditions"}:
            await self._client.update_status(DAEMONSETS, {**daemon_set, "status": status})

    def _tally(self, key: str, daemon_set: JSONObject, digest: str) -> IncrementalSum[str, str]:
        """Return the DaemonSet's cached per-node status counts. ``digest`` is its current revision hash.

        For a new or changed DaemonSet, all nodes and the nodes of its pods are marked for recounting.
        """
        basis = (uid(daemon_set), daemon_set["spec"], digest)
        if key not in self._tallies or self._tallies[key].basis != basis:
            targets = map(target_node, self._control.candidates(daemon_set))
            self._tallies[key] = IncrementalSum(basis, [*self._nodes.keys(), *targets])
        return self._tallies[key]

    def _recount(self, tally: IncrementalSum[str, str], daemon_set: JSONObject, digest: str, now: float) -> Pods:
        """Recompute the DaemonSet's status counts for the nodes that ``tally`` marks as stale.

        Returns the DaemonSet's pods on those nodes. ``digest`` is the hash of its current revision.
        """
        selector = selector_of(daemon_set)
        owned: Pods = []
        for name in list(tally.stale):
            claims = plan_claims(daemon_set, selector, self._candidates_on(name, daemon_set))
            there = claims.owned + claims.adopt
            tally.put(name, count_node(daemon_set, self._nodes.get(name), there, digest, now))
            owned += there
        return owned

    async def _settle(self, daemon_set: JSONObject, names: set[str], digest: str, now: float, desired: int) -> set[str]:
        """Create and delete the DaemonSet's pods on the nodes ``names``; return the nodes that need another sync.

        ``digest`` is the hash of the DaemonSet's current revision, and ``desired`` the number of all eligible nodes.
        """
        nodes = [node for name in sorted(names) if (node := self._nodes.get(name))]
        found = [pod for name in names for pod in self._candidates_on(name, daemon_set)]
        owned, is_current = await self._control.claim_among(daemon_set, found)
        if not is_current:
            return names
        step = plan(daemon_set, nodes, owned, digest, now, desired=desired)
        await self._control.delete(daemon_set, step.delete[:BURST])
        await self._control.create(daemon_set, step.create[:BURST], lambda node: _pod_for(daemon_set, node, digest))
        return {*step.create, *map(target_node, step.delete)}

    def _candidates_on(self, node: str, daemon_set: JSONObject) -> Pods:
        return self._pods.by_index(_TARGET_INDEX, f"{daemon_set['metadata']['namespace']}/{node}")

    def _sets_for_node(self, node: JSONObject) -> Iterable[str]:
        return self._mark_stale(self._sets.keys(), node["metadata"]["name"])

    def _sets_for_pod(self, pod: JSONObject) -> Iterable[str]:
        keys = _set_of(pod) if controller_of(pod) else self._selectors.keys_selecting(pod)
        return self._mark_stale(list(keys), target_node(pod))

    def _mark_stale(self, keys: list[str], node: str) -> list[str]:
        for key in keys:
            if tally := self._tallies.get(key):
                tally.stale.add(node)
        return keys


def _by_target(pod: JSONObject) -> Iterable[str]:
    """Index function: ``<namespace>/<target node>`` for DaemonSet pods and for orphans that may be adopted."""
    if controller_of(pod) and not _set_of(pod):
        return ()
    return (f"{pod['metadata']['namespace']}/{target_node(pod)}",)


def _pod_for(daemon_set: JSONObject, node: str, digest: str) -> JSONObject:
    pod = pod_of(daemon_set, DAEMONSETS)
    pod["metadata"].setdefault("labels", {})[HASH_LABEL] = digest
    return {**pod, "spec": pin(pod["spec"], node)}


def _node_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether a node was added or removed, or its labels or taints changed. Heartbeat updates are ignored."""
    if old is None or new is None:
        return True
    return labels(old) != labels(new) or (old.get("spec") or {}).get("taints") != (new.get("spec") or {}).get("taints")
