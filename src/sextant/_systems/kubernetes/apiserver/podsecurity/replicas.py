"""Chooses which of a namespace's pods to check: one for all that are alike, and a controller's replicas last."""

import re
from collections.abc import Collection, Iterable, Sequence

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject

_OWN_VALUES = re.compile(rb'"(?:nodeName":"|hostname":"|claimName":"|name":"kube-api-access-)[^"]*')
"""What differs between the replicas of a workload. No check reads it. Within a JSON string, quotes are escaped."""


class _Metadata(msgspec.Struct):
    name: str
    annotations: dict[str, str] | None = None


class _Pod(msgspec.Struct):
    metadata: _Metadata
    spec: msgspec.Raw = msgspec.Raw(b"{}")


class _Owner(msgspec.Struct):
    uid: str = ""
    controller: bool | None = None


class _Owners(msgspec.Struct, rename="camel"):
    owner_references: list[_Owner] | None = None


class _RuntimeClass(msgspec.Struct, rename="camel"):
    runtime_class_name: str | None = None


class _Priority(msgspec.Struct):
    """The fields that decide whether and when a pod is checked."""

    metadata: _Owners
    spec: _RuntimeClass


_decode = msgspec.json.Decoder(_Pod).decode
_decode_priority = msgspec.json.Decoder(_Priority).decode


def prioritized(
    pods: Sequence[StoredObject], exempt_runtime_classes: Collection[str], limit: int
) -> list[StoredObject]:
    """Leave out exempt pods, and move each controller's pods after its first to the end, as upstream does.

    Only the first ``limit`` pods of the result are in that order, since the others are merely counted.
    """
    firsts: list[StoredObject] = []
    replicas: list[StoredObject] = []
    controllers: set[str] = set()
    for position, stored in enumerate(pods):
        if len(firsts) == limit and not exempt_runtime_classes:
            return [*firsts, *replicas, *pods[position:]]
        pod = _decode_priority(stored.value)
        if pod.spec.runtime_class_name in exempt_runtime_classes:
            continue
        controller = next((owner.uid for owner in pod.metadata.owner_references or () if owner.controller), None)
        if controller in controllers:
            replicas.append(stored)
            continue
        firsts.append(stored)
        if controller is not None:
            controllers.add(controller)
    return firsts + replicas


def alike_pods(pods: Iterable[StoredObject]) -> list[tuple[JSONObject, list[str]]]:
    """Return the first pod of each group that violates the same rules, and the names of the group's pods."""
    groups: dict[tuple[object, ...], tuple[JSONObject, list[str]]] = {}
    for stored in pods:
        pod = _decode(stored.value)
        profiles = [item for item in (pod.metadata.annotations or {}).items() if ".security." in item[0]]
        likeness = (_OWN_VALUES.sub(b"", pod.spec), *profiles)
        if likeness not in groups:
            groups[likeness] = stored.document(), []
        groups[likeness][1].append(pod.metadata.name)
    return list(groups.values())
