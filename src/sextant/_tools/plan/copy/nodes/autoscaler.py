"""A stand-in for node autoscalers: it adds nodes for pending pods, and the copy's scheduler then places them.

Like the originals, it plans a round on a fork of the scheduler's view. A pod that fits nowhere opens the largest node
that a group's limits allow and that passes the scheduler's filters with its daemon pods on it. Later pods may join it.
At the end, each node shrinks to the smallest size that holds its pods.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import DAEMONSETS, PODS
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._systems.kubernetes.controllers.daemonset.placement import placement, target_node
from sextant._systems.kubernetes.controllers.pods import is_active
from sextant._systems.kubernetes.scheduler.columns import CsiState
from sextant._systems.kubernetes.scheduler.cycle import FilterResult, begin, run_filters
from sextant._systems.kubernetes.scheduler.live.placer import Placer
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.copy.assumptions import Assumptions
from sextant._tools.plan.copy.mirror import Mirror
from sextant._tools.plan.copy.nodes.cluster_autoscaler import node_groups
from sextant._tools.plan.copy.nodes.fleet import Fleet
from sextant._tools.plan.copy.nodes.karpenter import node_pools
from sextant._tools.plan.copy.nodes.templates import NodeGroup, NodeTemplate, Offer, zone_of
from sextant._tools.plan.copy.unfinished import is_starting
from sextant._tools.plan.observations import NoScaleUp

MAX_ADDED_NODES = 1_000
_MAX_ATTEMPTS = 10
"""How many nodes one pod may open. The scheduler may give them to other pods."""


class NodeAutoscaler:
    """Adds nodes to the copy for pending pods.

    Acts only when it is asked to, which is when the rest of the copy has become quiet.
    """

    def __init__(self, fleet: Fleet, assumptions: Assumptions, mirror: Mirror) -> None:
        self._fleet = fleet
        self._assumptions = assumptions
        self._mirror = mirror
        self._snapshot = snapshot = assumptions.snapshot
        self._given_up = {meta.uid(pod) for pod in snapshot.of(PODS) if not is_starting(pod, snapshot.taken_at)}
        self._attempts: Counter[str] = Counter()
        self._added: Counter[ObjectRef] = Counter()
        self._joining: list[str] = []

    async def act(self, placer: Placer) -> bool:
        """Open the last round's nodes to pods, or else run a round. Return whether that has changed anything."""
        if self._joining:
            while self._joining:
                await self._fleet.uncordon(self._joining.pop())
            return True
        for claim in self._plan(placer):
            self._joining.append(await self._fleet.add(claim.sizes[0]))
            self._added[claim.group.ref] += 1
            self._assumptions.observations.added_nodes[claim.group.ref] += 1
        return bool(self._joining)

    def _plan(self, placer: Placer) -> list[_Claim]:
        pending = [
            pod for pod in self._mirror.objects(PODS) if _needs_node(pod) and meta.uid(pod) not in self._given_up
        ]
        if not pending:
            return []
        groups: list[NodeGroup] = [*node_pools(self._snapshot, self._mirror), *node_groups(self._snapshot, self._added)]
        if not groups:
            return []
        planned = _Round(placer, self._fleet, groups, self._mirror.objects(DAEMONSETS))
        parsed = (PodInfo.of(pod, placer.snapshot.pod_fields) for pod in pending)
        pods = [placer.complete(pod) for pod in parsed if pod.scheduler in placer.profiles]
        failures = self._assumptions.observations.no_scale_up
        failures.clear()
        for pod in sorted(pods, key=self._order):
            ref = ObjectRef("Pod", pod.namespace, pod.name)
            total = self._added.total() + len(planned.claims)
            if pod.devices:
                if not pod.devices.refusal:
                    failures[ref] = NoScaleUp(doubt="which devices a new node would publish is not known")
                continue
            if planned.place(pod):
                continue
            if total >= MAX_ADDED_NODES or self._attempts[pod.uid] >= _MAX_ATTEMPTS:
                failures[ref] = NoScaleUp(doubt=f"the plan stopped adding nodes after {total:,}")
            elif failure := planned.open_node(pod):
                failures[ref] = failure
            else:
                self._attempts[pod.uid] += 1
        return planned.shrunk()

    def _order(self, pod: PodInfo) -> tuple[int, int, int, str]:
        """Return a sort key that puts the largest pods first. Equal ones take turns at opening nodes."""
        return -pod.requests.get("cpu", 0), -pod.requests.get("memory", 0), self._attempts[pod.uid], pod.key


def _needs_node(pod: JSONObject) -> bool:
    if target_node(pod) or not is_active(pod):
        return False
    refusal = condition(pod, "PodScheduled", "False") or {}
    return refusal.get("reason") == "Unschedulable" and not pod["status"].get("nominatedNodeName")


@dataclass(slots=True)
class _Claim:
    """A planned node, with the sizes that it may still get."""

    group: NodeGroup
    sizes: Sequence[NodeTemplate]
    pods: list[PodInfo] = field(default_factory=list)


class _Round:
    def __init__(self, placer: Placer, fleet: Fleet, groups: list[NodeGroup], daemon_sets: list[JSONObject]) -> None:
        self.claims: dict[str, _Claim] = {}
        self._columns = placer.snapshot.columns.fork()
        self._profiles = placer.profiles
        self._fleet = fleet
        self._groups = groups
        self._daemons = [(owner, _daemon_pod(owner)) for owner in daemon_sets]
        self._failures: dict[tuple[object, ...], NoScaleUp] = {}

    def place(self, pod: PodInfo) -> bool:
        """Put the pod on an existing or planned node, if one takes it."""
        slots = self._filter(pod).feasible.nonzero()[0]
        if not len(slots):
            return False
        name = self._columns.node(int(slots[0])).name
        self._columns.add_pod(pod, name)
        if name in self.claims:
            self.claims[name].pods.append(pod)
        return True

    def open_node(self, pod: PodInfo) -> NoScaleUp | None:
        """Plan a node for the pod, or return why there is none."""
        equivalence = pod.namespace, pod.template or pod.uid, pod.claims
        if equivalence in self._failures:
            return self._failures[equivalence]
        name = f"planned node {len(self.claims)}"
        reasons = []
        doubt = ""
        for group in self._groups:
            obstacles: set[str] = set()
            for offer in (offer for offer in group.offers(pod) if offer.sizes and not (doubt and offer.doubt)):
                sizes, obstacle = self._try(name, group, offer, pod)
                if sizes and not offer.doubt:
                    self.claims[name] = _Claim(group, sizes, [pod])
                    group.headroom = _headroom_after(group, sizes[-1])
                    return None
                self._remove(name)
                if sizes:
                    doubt = offer.doubt
                elif not (offer.doubt and obstacles):
                    obstacles.add(obstacle)
            if group.ref.name:
                why = listing(sorted(obstacles)) if obstacles else "it offers none that the pod may ask for"
                reasons.append(f"{group.ref} adds no node: {why}.")
        self._failures[equivalence] = NoScaleUp(tuple(reasons), doubt)
        return self._failures[equivalence]

    def shrunk(self) -> list[_Claim]:
        """Return the planned nodes, each with its final size."""
        for name, claim in self.claims.items():
            for size in claim.sizes:
                self._register(name, size)
                if all(self._admits(name, pod) for pod in claim.pods):
                    break
            claim.sizes = [size]
        return list(self.claims.values())

    def _try(self, name: str, group: NodeGroup, offer: Offer, pod: PodInfo) -> tuple[list[NodeTemplate], str]:
        """Put the pod on the largest size that takes it. Return the sizes up to that one, or else the obstacle."""
        if (zone := zone_of(offer.sizes[0].labels)) in self._fleet.lost_zones:
            return [], f"the zone {zone} is lost"
        obstacle = ""
        allowed = [size for size in offer.sizes if min(_headroom_after(group, size).values(), default=0) >= 0]
        is_limited = len(allowed) < len(offer.sizes)
        while allowed:
            self._register(name, allowed[-1])
            rejections = self._rejections(name, pod)
            if not rejections:
                self._columns.add_pod(pod, name)
                return allowed, ""
            if "NodeResourcesFit" not in rejections:
                return [], next(iter(rejections.values())).replace("node(s)", "a new one")
            obstacle = obstacle or f"{rejections['NodeResourcesFit'].lower()} on its largest, beside the daemon pods"
            allowed.pop()
        return [], "its limits allow none that is large enough" if is_limited else obstacle

    def _admits(self, name: str, pod: PodInfo) -> bool:
        """Put a pod back on a resized node, and return whether it fits. The other filters do not depend on the size."""
        rejections = self._rejections(name, pod)
        self._columns.add_pod(pod, name)
        return rejections.keys().isdisjoint({"NodeResourcesFit", "NodeAffinity"})

    def _register(self, name: str, template: NodeTemplate) -> None:
        self._remove(name)
        node = self._fleet.node(template, name)
        model = self._columns.slot_of.get(meta.name(template.model))
        self._columns.set_node(node, CsiState(() if model is None else self._columns.node(model).csi.limits))
        daemons = (pod for owner, pod in self._daemons if placement(owner, node)[0])
        for pod in (*daemons, *map(PodInfo.of, self._fleet.static_pods(template))):
            self._columns.add_pod(replace(pod, uid=f"{pod.uid}@{name}"), name)

    def _remove(self, name: str) -> None:
        if name in self._columns.slot_of:
            for uid in list(self._columns.node(self._columns.slot_of[name]).pods):
                self._columns.remove_pod(uid)
            self._columns.remove_node(name)

    def _filter(self, pod: PodInfo) -> FilterResult:
        filters = self._profiles[pod.scheduler].filters
        begin(pod, self._columns, filters)
        return run_filters(pod, self._columns, filters)

    def _rejections(self, name: str, pod: PodInfo) -> dict[str, str]:
        slot = self._columns.slot_of[name]
        return {plugin: one.reason for plugin, one in self._filter(pod).rejections if one.nodes[slot]}


def _headroom_after(group: NodeGroup, size: NodeTemplate) -> dict[str, int]:
    used = {**size.capacity, "nodes": 1}
    return {resource: left - used.get(resource, 0) for resource, left in group.headroom.items()}


def _daemon_pod(daemon_set: JSONObject) -> PodInfo:
    """Return a pod of a DaemonSet. As in a stored pod, a limit without a request is also the request."""
    template = meta.clone(daemon_set["spec"]["template"])
    for container in (*template["spec"]["containers"], *(template["spec"].get("initContainers") or ())):
        resources = container.get("resources") or {}
        resources["requests"] = (resources.get("limits") or {}) | (resources.get("requests") or {})
    return PodInfo.of(template | {"metadata": daemon_set["metadata"] | {"labels": meta.labels(template)}})
