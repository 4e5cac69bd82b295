"""VolumeBinding: keeps the nodes on which a pod's claims are bound, can be bound or can be provisioned."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.config.arguments import ShapePoint, VolumeBindingArgs
from sextant._systems.kubernetes.scheduler.framework import Event, Plugin, Rejection, Scope
from sextant._systems.kubernetes.scheduler.plugins.scoring import shape_table, utilization
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.selectors import node_terms
from sextant._systems.kubernetes.scheduler.volume_requirements import UnboundClaim, VolumeCandidate

MAX_ROOM_LEFT = (ShapePoint(0, 10), ShapePoint(100, 0))
NO_OFFER = -1


class VolumeBinding(Plugin):
    name = "VolumeBinding"
    events = frozenset({Event.NODE, Event.VOLUME})

    def __init__(self, args: VolumeBindingArgs | None = None) -> None:
        self.args = args or VolumeBindingArgs()
        self._shape = shape_table(self.args.shape or MAX_ROOM_LEFT)

    def refuse(self, pod: PodInfo) -> str:
        return pod.volumes.refusal

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NODES if pod.volume_selectors or pod.volumes.unbound else Scope.NONE

    score_scope = filter_scope

    def filter(self, pod: PodInfo, columns: Columns) -> Sequence[Rejection]:
        apart, unbindable, full = np.zeros((3, columns.capacity), dtype=np.bool_)
        for selector in pod.volume_selectors:
            apart |= ~columns.matching(node_terms(selector))
        for claim, chosen in _match(pod, columns):
            lacking = (chosen == NO_OFFER) & ~unbindable & ~full
            unbindable |= lacking & ~columns.matching(claim.provisionable)
            if claim.pools is not None:
                full |= lacking & ~unbindable & (_first_offer(claim.pools, columns, {}) == NO_OFFER)
        return (
            Rejection("node(s) didn't match PersistentVolume's node affinity", apart, resolvable=False),
            Rejection("node(s) didn't find available persistent volumes to bind", unbindable, resolvable=False),
            Rejection("node(s) did not have enough free storage", full, resolvable=False),
        )

    def score(self, pod: PodInfo, columns: Columns, feasible: Mask) -> Numbers:
        """Score nodes by how fully the pod's unbound claims would use the matched PersistentVolumes.

        On a node with no matched volume, the utilization of the storage capacity for provisioning is scored instead.
        """
        if not pod.volumes.unbound:
            return np.zeros(columns.capacity)
        matched = _match(pod, columns)
        has_volumes = np.any([chosen != NO_OFFER for _, chosen in matched], axis=0)
        total, classes = np.zeros((2, columns.capacity))
        for storage_class in {claim.storage_class for claim, _ in matched}:
            requested, capacity = np.zeros((2, columns.capacity))
            for claim, chosen in matched:
                if claim.storage_class == storage_class:
                    pools = claim.pools or ()
                    size = np.where(
                        has_volumes, _sizes(claim.volumes)[chosen], _sizes(pools)[_first_offer(pools, columns, {})]
                    )
                    requested += claim.size * (size > 0)
                    capacity = capacity * has_volumes + size
            total += self._shape[utilization(requested, capacity).astype(np.intp)] * (capacity > 0)
            classes += capacity > 0
        scores: Numbers = np.floor(total / np.maximum(classes, 1) + 0.5)
        return scores


def volumes_on(node: str, pod: PodInfo, columns: Columns) -> dict[str, str]:
    """Map each unbound claim to the PersistentVolume it gets on ``node``, or to "" if one must be provisioned."""
    slot = columns.slot_of[node]
    return {
        claim.name: "" if chosen[slot] == NO_OFFER else claim.volumes[chosen[slot]].name
        for claim, chosen in _match(pod, columns)
    }


def _match(pod: PodInfo, columns: Columns) -> list[tuple[UnboundClaim, NDArray[np.intp]]]:
    """Match claims to volumes on every node: smallest claim first, each taking the smallest remaining volume."""
    taken: dict[str, list[int]] = {}
    claims = sorted(pod.volumes.unbound, key=lambda claim: claim.size)
    return [(claim, _first_offer(claim.volumes, columns, taken)) for claim in claims]


def _first_offer(offers: Sequence[VolumeCandidate], columns: Columns, taken: dict[str, list[int]]) -> NDArray[np.intp]:
    """Return, for each node, the index of the first volume in ``offers`` that is accessible from it, or ``NO_OFFER``.

    ``taken`` maps each volume to the nodes on which it is already matched to another claim.
    """
    chosen = np.full(columns.capacity, NO_OFFER, dtype=np.intp)
    unserved = columns.live.copy()
    for number, offer in enumerate(offers):
        reaching = columns.matching(offer.place) & unserved
        reaching[taken.setdefault(offer.name, [])] = False
        slots = reaching.nonzero()[0]
        chosen[slots], unserved[slots] = number, False
        taken[offer.name] += slots.tolist()
        if not unserved.any():
            break
    return chosen


def _sizes(offers: Sequence[VolumeCandidate]) -> Numbers:
    """Return the sizes of the candidate volumes by index, with a final 0 for ``NO_OFFER`` (no match)."""
    return np.array([*(offer.size for offer in offers), 0], dtype=np.float64)
