"""Removes the facades of 0.5.0: Deployments, Jobs and Services that only described a Compose service's containers.

Nothing goes with a facade but a Service's endpoints, and the service's headless Service stays.
"""

import logging
from functools import partial
from typing import Final

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.kinds.containers import SCHEDULER
from sextant._systems.kubernetes.apiserver.migrations.stored import ALL, StoredObjects, built_in_prefix
from sextant._systems.kubernetes.apiserver.objects.contract import DeleteOptions
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode

_LABEL: Final = "sextant.dev/facade-of"
_ANNOTATION: Final = "sextant.dev/facade.v1"
_MAKER: Final = "kube-controller-manager"
_RESOURCES: Final = (("apps", "deployments"), ("batch", "jobs"), ("", "services"))
_ROLE: Final = "system:controller:compose-facade-controller"

_log = logging.getLogger("sextant.apiserver")


async def remove_facades(objects: StoredObjects) -> None:
    found = {resource: await _find(objects, *resource) for resource in _RESOURCES}
    uids = {meta.uid(facade) for facades in found.values() for facade in facades}
    if uids:
        await objects.rewrite_all(ALL, partial(_without_owners, uids))
    for (group, plural), facades in found.items():
        for facade in facades:
            await _delete(objects, group, plural, facade)
            if plural == "services":
                await _delete_endpoints(objects, facade)
            _log.info("removed the facade %s %s", facade["kind"], meta.key_of(facade))
    for plural in ("clusterrolebindings", "clusterroles"):
        if entry := await objects.get(built_in_prefix("rbac.authorization.k8s.io", plural) + _ROLE.encode()):
            await _delete(objects, "rbac.authorization.k8s.io", plural, orjson.loads(entry.value))


async def _find(objects: StoredObjects, group: str, plural: str) -> list[JSONObject]:
    entries = objects.entries(built_in_prefix(group, plural))
    marked = [orjson.loads(entry.value) async for entry in entries if _LABEL.encode() in entry.value]
    return list(filter(_is_facade, marked))


def _is_facade(obj: JSONObject) -> bool:
    """Whether an object is a facade. A user's copy of one has the same label and annotation, and is not."""
    if _LABEL not in meta.labels(obj) or _ANNOTATION not in meta.annotations(obj):
        return False
    if obj["kind"] == "Service":
        return _MAKER in meta.field_managers(obj, "spec")
    return bool(obj["spec"]["template"]["spec"].get("schedulerName") == SCHEDULER)  # it can run no pod


def _without_owners(uids: set[str], value: bytes) -> bytes:
    """Take these owners from an object, which the garbage collector would otherwise delete after them."""
    if b'"ownerReferences"' not in value:
        return value
    obj = orjson.loads(value)
    owners = meta.owner_references(obj)
    kept = [owner for owner in owners if owner.get("uid") not in uids]
    if kept == owners or obj["kind"] == "EndpointSlice":
        return value
    if kept:
        obj["metadata"]["ownerReferences"] = kept
    else:
        del obj["metadata"]["ownerReferences"]
    return encode(obj)


async def _delete_endpoints(objects: StoredObjects, service: JSONObject) -> None:
    """Delete the Endpoints of a Service's facade. They have its labels, and no owner."""
    entry = await objects.get(built_in_prefix("", "endpoints") + meta.key_of(service).encode())
    if entry and _LABEL in meta.labels(endpoints := orjson.loads(entry.value)):
        await _delete(objects, "", "endpoints", endpoints)


async def _delete(objects: StoredObjects, group: str, plural: str, obj: JSONObject) -> None:
    """Delete as a client does, so that a Service's address is freed and a finalizer's controller is awaited."""
    registered = objects.server.registry.any_version(group, plural)
    if registered is not None:
        options = DeleteOptions(propagation_policy="Background", uid=meta.uid(obj))
        with suppress_status(404, 409):  # another server has deleted it, or a user has taken the name
            await registered.store.delete(meta.namespace(obj), meta.name(obj), options)
