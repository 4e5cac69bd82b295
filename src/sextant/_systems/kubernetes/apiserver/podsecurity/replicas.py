"""Chooses which of a namespace's pods to check: a controller's replicas come last."""

from collections.abc import Collection, Sequence

import msgspec

from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject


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
