"""The copy before and after a change, and the updates in between, in the form that the rules of ``why`` read."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.kinds.flows import Flow
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import is_live, is_ready, workload
from sextant._tools.diagnosis.rule import Check
from sextant._tools.diagnosis.rules.api_extension import WEBHOOK_KINDS
from sextant._tools.diagnosis.rules.network_policy import PLUGIN_POLICIES
from sextant._tools.diagnosis.services import OPENSHIFT_ROUTE
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.custom.schemas import defined_schema
from sextant._tools.plan.model import Applied, Snapshot
from sextant._tools.plan.observations import Observations

ROUTE_GROUPS = ("gateway.networking.k8s.io", "networking.istio.io")
POLICY_ENGINE_DOMAINS = ("kyverno.io", "gatekeeper.sh")
REPLICATED_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController")
_FAR_REACHING_KINDS = ("PriorityClass", "RuntimeClass", *WEBHOOK_KINDS)
_BORROWERS = {"Rollout.argoproj.io": "workloadRef", "Canary.flagger.app": "targetRef"}
"""The kinds that run pods of their own from a workload's template, and the field that names the workload."""
_END_OF_TIME = 1e11  # the copy has settled, so no rule needs to allow a grace period


class Update(NamedTuple):
    """One committed write. ``latest`` is the new object, or the old one if it was removed."""

    old: JSONObject | None
    new: JSONObject | None
    latest: JSONObject


@dataclass(slots=True)
class Turnover:
    """What happened to a workload's pods. ``stopped`` maps the UIDs of former pods to their last state."""

    ready_before: int
    fewest_ready: int
    ready: int
    created: set[str] = field(default_factory=set)
    stopped: dict[str, JSONObject] = field(default_factory=dict)


def is_compared(resource: ResourceType) -> bool:
    """Whether the analysis needs the resource's unchanged objects too."""
    is_read_by_rules = f"{resource.kind}.{resource.group}" in (OPENSHIFT_ROUTE, *PLUGIN_POLICIES, *_BORROWERS)
    return is_read_by_rules or not is_custom(resource.group) or resource.group in ROUTE_GROUPS


def is_serving(pod: JSONObject | None) -> bool:
    return pod is not None and is_live(pod) and is_ready(pod)


def disruption(pod: JSONObject) -> str:
    """Return why a pod was stopped against its controller's will, or ""."""
    verb = "preempted on" if was_preempted(pod) else "evicted from"
    return f"{verb} node {pod['spec'].get('nodeName')}" if _disruption_reason(pod) else ""


def was_preempted(pod: JSONObject) -> bool:
    return _disruption_reason(pod).startswith("Preemption")


def _disruption_reason(pod: JSONObject) -> str:
    return str((condition(pod, "DisruptionTarget", "True") or {}).get("reason", ""))


def owner_of(state: State, obj: JSONObject) -> ObjectRef:
    """Return the outermost built-in controller of an object, else its nearest other one, else the object itself."""
    ref = workload(state, obj)
    return next(iter(state.owners(obj)), ref) if ref.kind == "Pod" else ref


def pods_by_owner(state: State) -> dict[ObjectRef, list[JSONObject]]:
    return group((owner_of(state, pod), pod) for pod in state.all("Pod"))


def lent_templates(state: State) -> dict[ObjectRef, ObjectRef]:
    """Return the workloads from whose templates an operator runs pods, even if they have no replicas themselves."""
    borrowers = {}
    for kind, reference in _BORROWERS.items():
        for obj in state.all(kind):
            named = spec.get(reference) if isinstance(spec := obj.get("spec"), dict) else None
            if isinstance(named, dict) and not meta.deletion_timestamp(obj):
                workload_ref = ObjectRef(str(named.get("kind")), meta.namespace(obj), str(named.get("name")), "apps")
                borrowers[workload_ref] = ObjectRef.of(obj)
    return borrowers


def remaining(state: State, ref: ObjectRef) -> JSONObject | None:
    """Return the object unless it is absent or being deleted."""
    obj = state.get(_key(ref.kind, ref.group), ref.namespace, ref.name)
    return obj if obj and not meta.deletion_timestamp(obj) else None


@dataclass(frozen=True)
class Transition:
    """A finished rehearsal. ``baseline`` has the copy's objects before the first of the ``updates``."""

    source: Snapshot
    baseline: Sequence[JSONObject]
    updates: Sequence[Update]
    applied: Applied
    observations: Observations = field(default_factory=Observations)
    flows: Sequence[Flow] = ()
    """What the source's nodes have recorded."""

    @cached_property
    def before(self) -> State:
        return self.state_of(self.baseline, self._reach)

    @cached_property
    def after(self) -> State:
        kept = (obj for obj in self.baseline if meta.uid(obj) not in self.net)
        return self.state_of([*kept, *(update.new for update in self.net.values() if update.new)], self._reach)

    @cached_property
    def net(self) -> dict[str, Update]:
        """Each updated object's first and last state, by UID. One that has come and gone, as hooks do, has neither."""
        net: dict[str, Update] = {}
        for update in self.updates:
            uid = meta.uid(update.latest)
            net[uid] = update._replace(old=net.get(uid, update).old)
        return net

    @cached_property
    def written(self) -> list[Update]:
        """The net updates of the objects that the change itself has written."""
        return [update for update in self.net.values() if ObjectRef.of(update.latest) in self.applied.written]

    @cached_property
    def own_updates(self) -> list[Update]:
        """The updates that the change itself has made, in their order, without the reactions of controllers."""
        return [one for one in self.updates if one.new and meta.resource_version(one.new) in self.applied.versions]

    @cached_property
    def turnovers(self) -> dict[ObjectRef, Turnover]:
        """The workloads with an updated pod. Replaying the updates in order gives their fewest ready pods."""
        turnovers: dict[ObjectRef, Turnover] = {}
        for old, new, pod in (update for update in self.updates if update.latest["kind"] == "Pod"):
            uid = meta.uid(pod)
            original = self.net[uid].old
            owner = owner_of(self.before, original) if original else owner_of(self.after, pod)
            if owner not in turnovers:
                ready = sum(map(is_serving, self.before.derived(pods_by_owner).get(owner, ())))
                turnovers[owner] = Turnover(ready, ready, ready)
            turnover = turnovers[owner]
            turnover.ready += is_serving(new) - is_serving(old)
            turnover.fewest_ready = min(turnover.fewest_ready, turnover.ready)
            if not original:
                turnover.created.add(uid)
            elif is_live(original) and not (new and is_live(new)):
                turnover.stopped[uid] = pod
        return turnovers

    @cached_property
    def touched(self) -> set[ObjectRef]:
        """The objects that the change has written, and the workloads that were updated as a result."""
        updated = (new for _, new, _ in self.net.values() if new and new["kind"] in REPLICATED_KINDS)
        shaken = (
            ref for ref, one in self.turnovers.items() if one.created or one.stopped or one.ready < one.ready_before
        )
        return {*self.applied.written, *shaken, *map(ObjectRef.of, updated)}

    def schema_of(self, obj: JSONObject) -> JSONObject | None:
        """Return the schema of a custom resource, if one is known."""
        key = obj["apiVersion"], obj["kind"]
        return defined_schema(self.after.all("CustomResourceDefinition"), *key) or self.applied.schemas.get(key)

    def findings(self, check: Check) -> Iterator[tuple[Finding, bool]]:
        """Yield each distinct finding of a rule after the change, and whether it is new."""
        known = {(finding.object, finding.cause) for finding in check(self.before)}
        found = {(finding.object, finding.cause): finding for finding in check(self.after)}
        return ((finding, key not in known) for key, finding in found.items())

    @cached_property
    def _reach(self) -> frozenset[str] | None:
        """The namespaces whose workloads matter; None if a written object may refer to, or be used by, any."""
        written = self.applied.written
        if any(
            ref.kind in _FAR_REACHING_KINDS
            or "AdmissionPolicy" in ref.kind
            or ref.group in ROUTE_GROUPS
            or ref.group.endswith(POLICY_ENGINE_DOMAINS)
            for ref in written
        ):
            return None
        namespaces = {ref.name for ref in written if ref.kind == "Namespace"}
        return frozenset(meta.namespace(update.latest) for update in self.net.values()) | namespaces

    def state_of(self, objects: Iterable[JSONObject], reach: frozenset[str] | None = None) -> State:
        """Index the objects, with the workloads in ``reach``. A kind counts as read where the source's were seen."""
        by_kind = group((_key(obj["kind"], obj["apiVersion"].rpartition("/")[0]), obj) for obj in objects)
        by_kind["Event"] = [event for event in by_kind.get("Event", ()) if "involvedObject" in event]
        namespaces = self.source.namespaces or ("", *map(meta.name, by_kind.get("Namespace", ())))
        gaps = group((gap.resource, gap.namespace) for gap in self.source.gaps)
        partial = {}
        for resource in filter(is_compared, {*self.source.served, *self.source.objects}):
            key = _key(resource.kind, resource.group)
            by_kind.setdefault(key, [])
            unseen = {*gaps.get(resource.group_resource, ()), *gaps.get(f"*.{resource.group}", ())}
            if unseen or (resource.namespaced and self.source.namespaces is not None):
                partial[key] = frozenset(() if "" in unseen else namespaces) - unseen
        if reach is not None:
            for kind in ("Pod", *REPLICATED_KINDS):
                by_kind[kind] = [obj for obj in by_kind.get(kind, ()) if meta.namespace(obj) in reach]
                partial[kind] = partial.get(kind, reach) & reach
        return State(_END_OF_TIME, by_kind, partial=partial, undeclared=self.source.undeclared)


def _key(kind: str, api_group: str) -> str:
    """Return the name of a kind in a state. A custom kind cannot be mistaken for a built-in one of the same name."""
    is_known = api_group in ROUTE_GROUPS and (kind, api_group) != ("Gateway", "networking.istio.io")
    return f"{kind}.{api_group}" if is_custom(api_group) and not is_known else kind
