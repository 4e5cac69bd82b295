"""The scheduler's view of claims and classes: what a pod needs of a node, and the allocations in flight.

A device is in use if a cached claim or a ``Hold`` has it. A hold begins when a pod is assumed on a node. It ends when
no pod in flight needs it, and the cache is known to show what became of its write. So no device is given twice,
however late the informer is and whether or not a write that seemed to fail took effect.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice

import numpy as np

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.device_claims import EXTENDED_CLAIM_ANNOTATION
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask
from sextant._systems.kubernetes.scheduler.device_needs import NOT_AVAILABLE, DeviceNeeds, PodClaim, Variant
from sextant._systems.kubernetes.scheduler.devices import extended
from sextant._systems.kubernetes.scheduler.devices.claims import (
    Claim,
    ClaimError,
    allocation_of,
    allocation_result,
    consumers_of,
    exclusive_devices,
    is_same_allocation,
    parse_claim,
)
from sextant._systems.kubernetes.scheduler.devices.inventory import Inventory
from sextant._systems.kubernetes.scheduler.framework import Change, Event
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import node_terms

MAX_CONSUMERS = 256
"""The most pods that the API accepts in a claim's ``reservedFor``."""


@dataclass(eq=False, slots=True)
class Hold:
    """A claim's allocation, kept for the pods that are assumed with it and not yet bound."""

    key: str
    uid: str
    """The claim's UID, or the pod's until the claim for its extended resources is created."""
    allocation: JSONObject
    variant: Variant | None = None
    """Set if the claim is for extended resources."""
    pods: set[str] = field(default_factory=set)
    overwritten: JSONObject | None = None
    """The version of the claim that the latest write of the allocation was to replace."""
    found_allocated: JSONObject | None = None
    """A version of the claim that had the allocation already, perhaps from the former leader."""

    def is_older_than(self, claim: JSONObject) -> bool:
        """Whether this version of the claim either is the result of the writes so far, or has made them impossible."""
        if self.overwritten is None:
            return True
        return _version(claim) > _version(self.overwritten)

    def is_settled_by(self, cached: JSONObject) -> bool:
        """Whether the cached claim is new enough to tell if it has the allocation."""
        if self.found_allocated and _version(cached) < _version(self.found_allocated):
            return False
        return self.is_older_than(cached)


class DeviceManager:
    def __init__(self, columns: Columns, happened: Callable[[Change], None]) -> None:
        self._columns, self._happened = columns, happened
        self.is_served = False
        self._has_met_error = False
        """Whether an attempt has met an error since the last allocation. A device in use causes none, so it may end."""
        self.inventory = Inventory(columns)
        self.claims: dict[str, JSONObject] = {}
        self.classes: dict[str, JSONObject] = {}
        self.classes_by_resource: dict[str, str] = {}
        self.holds_of_pod: dict[str, list[Hold]] = {}
        self._holds: dict[str, Hold] = {}
        self._pending: dict[str, PodInfo] = {}
        self._pending_by_claim: dict[str, set[str]] = {}

    # ----------------------------------------------------------------------------------------------------------- events
    def slice_changed(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if not old or not new or old["spec"] != new["spec"]:
            self.inventory.set_slice(meta.name(new or old or {}), new)
            self._happened(Change(Event.DEVICE))

    def taint_rule_changed(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if not old or not new or old["spec"] != new["spec"]:
            self.inventory.set_taint_rule(meta.name(new or old or {}), new)
            self._happened(Change(Event.DEVICE))

    def class_changed(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if new:
            self.classes[meta.name(new)] = new
        else:
            self.classes.pop(meta.name(old or {}), None)
        self.classes_by_resource = extended.classes_by_resource(self.classes.values())
        self._happened(Change(Event.DEVICE))

    def claim_changed(self, old: JSONObject | None, new: JSONObject | None) -> None:
        key = meta.key_of(new or old or {})
        before, after = self.claims.pop(key, {}), new or {}
        if new:
            self.claims[key] = new
        is_reallocated = allocation_of(before) != allocation_of(after)
        is_freed = False
        if is_reallocated:
            self.inventory.count(exclusive_devices(allocation_of(after)), 1)
            is_freed = self.inventory.count(exclusive_devices(allocation_of(before)), -1)
            if self._has_met_error:
                self._has_met_error = False
                self._happened(Change(Event.DEVICE))
        if before and (hold := self._holds.get(meta.uid(before))):
            is_freed |= self._end_if_settled(hold)
        if is_freed or (not after and before and EXTENDED_CLAIM_ANNOTATION in meta.annotations(before)):
            self._happened(Change(Event.DEVICE))
        is_replaced = not before or not after or meta.uid(before) != meta.uid(after)
        if is_replaced or is_reallocated or len(consumers_of(after)) < len(consumers_of(before)):
            for uid in self._pending_by_claim.get(key, ()):
                self._happened(Change(Event.CLAIM, pod=self._pending[uid]))

    def pod_waits(self, pod: PodInfo) -> None:
        """Note a pending pod with claims, so that changes of those claims wake it."""
        known = self._pending.get(pod.uid)
        self._forget_pending(pod.uid)
        self._pending[pod.uid] = pod
        for key in _claim_keys(pod):
            self._pending_by_claim.setdefault(key, set()).add(pod.uid)
        if known and known.resource_claims != pod.resource_claims:
            self._happened(Change(Event.CLAIM, pod=pod))

    def pod_settled(self, uid: str) -> None:
        """Forget a pod that is bound or deleted."""
        self._forget_pending(uid)
        if self.retract(uid):
            self._happened(Change(Event.DEVICE))

    def _forget_pending(self, uid: str) -> None:
        if pod := self._pending.pop(uid, None):
            for key in _claim_keys(pod):
                self._pending_by_claim[key].discard(uid)
                if not self._pending_by_claim[key]:
                    del self._pending_by_claim[key]

    # ------------------------------------------------------------------------------------------------ pods to be placed
    def with_extended_claim(self, pod: PodInfo, document: JSONObject) -> PodInfo:
        """Mark a pod whose extended resources a class provides, and add the claim that was made for them earlier."""
        resources = self._extended_resources(pod)
        if not resources or pod.devices:
            return pod
        name, claims = extended.claim_name(document), pod.resource_claims
        if f"{pod.namespace}/{name}" in self.claims:
            claims += (PodClaim(extended.CLAIM_TITLE, name, extended.CLAIM_TITLE),)
        template = pod.template and pod.template + " ".join(resources).encode()
        return replace(pod, claims_devices=True, resource_claims=claims, template=template)

    def for_queueing_hints(self, pod: PodInfo) -> PodInfo:
        """Tell the hints which of a waiting pod's extended resources a class provides: no node need advertise them."""
        resources = self._extended_resources(pod)
        return replace(pod, devices=DeviceNeeds(extended_resources=tuple(resources))) if resources else pod

    def needs(self, pod: PodInfo, document: JSONObject, among: Mask) -> DeviceNeeds:
        """Return which of the nodes ``among`` cannot serve the pod's claims, and why. ``document`` is the Pod."""
        if not self.is_served:
            return DeviceNeeds(refusal="the scheduler cannot list the claims, classes and slices of resource.k8s.io/v1")
        resources = self._extended_resources(pod)
        variants = extended.variants(document, resources, self._columns)
        try:
            needs = self._judge(self._claims_of(pod), variants, among)
        except ClaimError as error:
            return DeviceNeeds(refusal=str(error), awaits_claims=isinstance(error, _MissingClaimError))
        self._has_met_error |= any(nodes.any() for _, nodes in needs.errors)
        return replace(needs, extended_resources=tuple(resources), variants=variants)

    def _judge(self, claims: dict[str, JSONObject], variants: Sequence[Variant], among: Mask) -> DeviceNeeds:
        reaching = self._columns.live
        for allocation in filter(None, map(self._allocation, claims.values())):
            reaching = reaching & self._columns.matching(node_terms(allocation.get("nodeSelector")))
        rejections: list[tuple[str, Mask]] = []
        errors: list[tuple[str, Mask]] = []
        preferences = np.zeros(self._columns.capacity)
        for variant in variants:
            made_earlier = claims.get(extended.CLAIM_TITLE)
            if made_earlier and extended.requested_classes(made_earlier) != extended.requested_classes(variant.claim):
                reaching = reaching & ~variant.nodes
            elif unallocated := self._unallocated(_with_claim_of(variant, claims)):
                nodes = among & variant.nodes
                survey = self.inventory.survey(unallocated, nodes)
                rejections += survey.refusals(nodes & reaching, errors=False)
                errors += survey.refusals(nodes, errors=True)
                preferences += survey.preferences * nodes
        rejections.append((NOT_AVAILABLE, ~reaching))
        return DeviceNeeds(rejections=rejections, errors=errors, preferences=preferences)

    def assume(self, pod: PodInfo, needs: DeviceNeeds, node: str) -> None:
        """Hold the pod's claims, allocating devices on ``node`` for those that have none. The pod must fit there."""
        slot = self._columns.slot_of[node]
        variant = next(variant for variant in needs.variants if variant.nodes[slot])
        claims = _with_claim_of(variant, self._claims_of(pod))
        unallocated = self._unallocated(claims)
        choices = iter(self.inventory.survey(unallocated, self._columns.where([slot])).choices(slot))
        request_counts = {claim.name: len(claim.requests) for claim in unallocated}
        holds: list[Hold] = []
        for name, claim in claims.items():
            uid = meta.uid(claim) or pod.uid
            if uid not in self._holds:
                allocation = allocation_of(claim)
                if allocation is None:
                    allocation = allocation_result(claim, list(islice(choices, request_counts[name])), self.classes)
                self._holds[uid] = Hold(meta.key_of(claim), uid, allocation)
                self.inventory.count(exclusive_devices(allocation), 1)
            hold = self._holds[uid]
            hold.pods.add(pod.uid)
            hold.variant = variant if name == extended.CLAIM_TITLE else None
            holds.append(hold)
        self.holds_of_pod[pod.uid] = holds

    def claim_created(self, hold: Hold, claim: JSONObject) -> None:
        """Tie a hold to the claim that the scheduler has made for it, which the informer may not have seen yet."""
        if hold.key not in self.claims:
            self.claim_changed(None, claim)
        if self.is_held(hold):
            self._holds[meta.uid(claim)] = self._holds.pop(hold.uid)
        hold.uid = meta.uid(claim)

    def retract(self, uid: str) -> bool:
        """Take a pod off its holds. Return whether that has freed devices or claims for other pods."""
        is_freed = False
        for hold in self.holds_of_pod.pop(uid, ()):
            hold.pods.discard(uid)
            is_freed |= self._end_if_settled(hold)
        return is_freed

    def is_held(self, hold: Hold) -> bool:
        return self._holds.get(hold.uid) is hold

    def stranded_claims(self, pod: PodInfo) -> Iterator[JSONObject]:
        """Yield the claims that tie an unschedulable pod to some nodes, and that it may give up."""
        for key in _claim_keys(pod):
            claim = self.claims.get(key)
            if claim is None or meta.uid(claim) in self._holds:
                continue
            is_extended = EXTENDED_CLAIM_ANNOTATION in meta.annotations(claim)
            is_tied = is_extended or (allocation_of(claim) or {}).get("nodeSelector")
            consumers = [consumer["uid"] for consumer in consumers_of(claim)]
            if is_tied and (not consumers or pod.uid in consumers):
                yield claim

    def _end_if_settled(self, hold: Hold) -> bool:
        """End a hold that is no longer needed. Return whether it ended without the claim having its allocation."""
        cached = self.claims.get(hold.key)
        if cached and meta.uid(cached) != hold.uid:
            cached = None
        if hold.pods or (cached and not hold.is_settled_by(cached)):
            return False
        del self._holds[hold.uid]
        self.inventory.count(exclusive_devices(hold.allocation), -1)
        return not cached or not is_same_allocation(allocation_of(cached), hold.allocation)

    def _extended_resources(self, pod: PodInfo) -> dict[str, str]:
        classes = self.classes_by_resource
        return {
            resource: classes[resource] for resource, amount in pod.requests.items() if amount and resource in classes
        }

    def _claims_of(self, pod: PodInfo) -> dict[str, JSONObject]:
        """Return the pod's distinct claims by their names in the pod, or raise ClaimError if one cannot be used."""
        found: dict[str, JSONObject] = {}
        for reference in pod.resource_claims:
            claim = self._usable(pod, reference)
            if all(claim is not other for other in found.values()):
                found[reference.name] = claim
        return found

    def _usable(self, pod: PodInfo, reference: PodClaim) -> JSONObject:
        if not reference.claim_name:
            raise _MissingClaimError(
                f'claim {reference.name}: ResourceClaim not created yet from template "{reference.template_name}"'
            )
        claim, title = self.claims.get(f"{pod.namespace}/{reference.claim_name}"), f'"{reference.claim_name}"'
        if claim is None:
            raise _MissingClaimError(f"resourceclaim {title} not found")
        if meta.deletion_timestamp(claim):
            raise ClaimError(f"resourceclaim {title} is being deleted")
        if reference.template_name and (meta.controller_of(claim) or {}).get("uid") != pod.uid:
            raise ClaimError(f"resourceclaim {title} was not created for this pod (pod is not owner)")
        consumers = {consumer["uid"] for consumer in consumers_of(claim)}
        if hold := self._holds.get(meta.uid(claim)):
            consumers |= hold.pods
            if allocation_of(claim) is not None and not is_same_allocation(allocation_of(claim), hold.allocation):
                raise ClaimError(f"resourceclaim {title} is in the process of being allocated")
        if len(consumers - {pod.uid}) >= MAX_CONSUMERS:
            raise ClaimError(f"resourceclaim {title} in use by {MAX_CONSUMERS} pods, which is the limit")
        return claim

    def _allocation(self, claim: JSONObject) -> JSONObject | None:
        hold = self._holds.get(meta.uid(claim))
        return hold.allocation if hold else allocation_of(claim)

    def _unallocated(self, claims: dict[str, JSONObject]) -> tuple[Claim, ...]:
        names = [name for name, claim in claims.items() if self._allocation(claim) is None]
        return tuple(parse_claim(name, claims[name], self.classes) for name in names)


class _MissingClaimError(ClaimError):
    """A claim does not exist, or not yet."""


def _version(claim: JSONObject) -> int:
    return int(meta.resource_version(claim))


def _with_claim_of(variant: Variant, claims: dict[str, JSONObject]) -> dict[str, JSONObject]:
    if variant.claim is None or extended.CLAIM_TITLE in claims:
        return claims
    return claims | {extended.CLAIM_TITLE: variant.claim}


def _claim_keys(pod: PodInfo) -> list[str]:
    names = dict.fromkeys(reference.claim_name for reference in pod.resource_claims)
    return [f"{pod.namespace}/{name}" for name in names if name]
