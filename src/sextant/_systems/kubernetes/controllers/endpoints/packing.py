"""Distributes endpoints over EndpointSlices of at most 100, minimizing writes."""

from collections.abc import Callable
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import labels
from sextant._systems.kubernetes.controllers.endpoints.desired import EndpointGroup, is_headless, ports_key

type Objects = list[JSONObject]

MAX_ENDPOINTS = 100
SERVICE_LABEL = "kubernetes.io/service-name"
MANAGED_BY_LABEL = "endpointslice.kubernetes.io/managed-by"
HEADLESS_LABEL = "service.kubernetes.io/headless"
MANAGER = "endpointslice-controller.k8s.io"
_OWN_LABELS = {SERVICE_LABEL, MANAGED_BY_LABEL, HEADLESS_LABEL}


@dataclass(slots=True)
class SlicePlan:
    """The API writes needed to reconcile a Service's EndpointSlices."""

    create: Objects = field(default_factory=list)
    update: Objects = field(default_factory=list)
    delete: Objects = field(default_factory=list)


def slice_labels(service: JSONObject) -> dict[str, str]:
    """Return a slice's labels: the Service's labels plus the service-name and managed-by labels."""
    inherited = {key: value for key, value in labels(service).items() if key not in _OWN_LABELS}
    own = {SERVICE_LABEL: service["metadata"]["name"], MANAGED_BY_LABEL: MANAGER}
    return {**inherited, **own, **({HEADLESS_LABEL: ""} if is_headless(service) else {})}


def plan_slices(
    groups: dict[bytes, EndpointGroup],
    existing: Objects,
    wanted_labels: dict[str, str],
    make: Callable[[Objects], JSONObject],
) -> SlicePlan:
    """Plan the EndpointSlice writes that turn a Service's ``existing`` slices into the desired endpoint ``groups``.

    It handles one IP family. ``make`` builds an empty slice with the given ports. Existing endpoints stay in their
    slices. New ones go first into slices that must be written anyway, then into those with room, then into new slices.
    A Service without endpoints keeps one empty placeholder slice.
    """
    plan = SlicePlan()
    if not groups:
        groups = {ports_key([]): EndpointGroup([])}
    by_ports: dict[bytes, Objects] = {}
    for endpoint_slice in existing:
        by_ports.setdefault(ports_key(endpoint_slice.get("ports")), []).append(endpoint_slice)
    for key in by_ports.keys() - groups.keys():
        plan.delete += by_ports[key]
    for key, group in groups.items():
        _plan_group(plan, group, by_ports.get(key, []), wanted_labels, make)
    while plan.create and plan.delete:  # one update instead, so that readers never see both, such as a placeholder
        new, old = plan.create.pop(), plan.delete.pop()
        metadata = {**old["metadata"], "labels": wanted_labels}
        plan.update.append({**old, "metadata": metadata, "ports": new["ports"], "endpoints": new["endpoints"]})
    return plan


@dataclass(slots=True)
class _Draft:
    """An EndpointSlice being planned, with the endpoints it will contain."""

    original: JSONObject
    endpoints: Objects
    is_changed: bool


def _plan_group(
    plan: SlicePlan,
    group: EndpointGroup,
    existing: Objects,
    wanted_labels: dict[str, str],
    make: Callable[[Objects], JSONObject],
) -> None:
    missing = dict(group.endpoints)
    drafts = [_draft(endpoint_slice, missing, wanted_labels) for endpoint_slice in existing]
    rest = list(missing.values())
    # Fullest first: it leaves the others free to become empty.
    for draft in sorted(drafts, key=lambda draft: (not draft.is_changed, -len(draft.endpoints))):
        room = MAX_ENDPOINTS - len(draft.endpoints)
        if rest and room > 0 and (draft.is_changed or len(rest) <= room):
            draft.endpoints += rest[:room]
            draft.is_changed = True
            rest = rest[room:]
    for start in range(0, len(rest), MAX_ENDPOINTS):
        plan.create.append({**make(group.ports), "endpoints": rest[start : start + MAX_ENDPOINTS]})
    if not group.endpoints and not existing:
        plan.create.append({**make(group.ports), "endpoints": []})
    _settle(plan, drafts, wanted_labels, keep_one=not group.endpoints)


def _settle(plan: SlicePlan, drafts: list[_Draft], wanted_labels: dict[str, str], *, keep_one: bool) -> None:
    for position, draft in enumerate(drafts):
        if not draft.endpoints and not (keep_one and position == 0):
            plan.delete.append(draft.original)
        elif draft.is_changed:
            metadata = {**draft.original["metadata"], "labels": wanted_labels}
            plan.update.append({**draft.original, "metadata": metadata, "endpoints": draft.endpoints})


def _draft(one: JSONObject, missing: dict[str, JSONObject], wanted_labels: dict[str, str]) -> _Draft:
    """Start the planned update of the EndpointSlice ``one``, keeping only its endpoints that are still desired.

    ``missing`` holds the desired endpoints that are in no slice yet, by pod UID. Those kept are removed from it.
    """
    kept: Objects = []
    is_changed = labels(one) != wanted_labels
    for old in one.get("endpoints") or ():
        wanted = missing.pop((old.get("targetRef") or {}).get("uid", ""), None)
        if wanted is None:
            is_changed = True
            continue
        is_changed = is_changed or wanted != old
        kept.append(wanted)
    return _Draft(one, kept, is_changed)
