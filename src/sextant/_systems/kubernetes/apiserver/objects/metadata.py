"""Metadata rules of create and update: server-set and immutable fields.

Upstream counterpart: apiserver/pkg/registry/rest (BeforeCreate, BeforeUpdate).
"""

from collections.abc import Callable

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.apimachinery.names import new_uid

NAMESPACE_MISMATCH = "the namespace of the provided object does not match the namespace sent on the request"
_SYSTEM_FIELDS = (
    "uid",
    "creationTimestamp",
    "selfLink",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
)
# Owned by the server: an update cannot change them.
_FIXED = (
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "uid",
    "namespace",
    "name",
)


def begin_create(obj: JSONObject, *, namespaced: bool, namespace: str, now: float) -> None:
    """Replace the server-assigned metadata of a new object, for a caller that runs no admission in between."""
    wipe_system_fields(obj, namespaced=namespaced, namespace=namespace)
    check_no_version(obj)
    fill_system_fields(obj, now)


def check_no_version(obj: JSONObject) -> None:
    """Refuse a new object that has a resourceVersion. Upstream's storage does that, so the code is 500."""
    if obj["metadata"].pop("resourceVersion", None) not in {None, "", "0"}:
        raise status.failure(500, "", "resourceVersion should not be set on objects to be created")


def wipe_system_fields(obj: JSONObject, *, namespaced: bool, namespace: str) -> None:
    """Remove the server-assigned metadata from an object being created, and set its namespace.

    ``namespace`` is the request's namespace, and ``namespaced`` tells whether the kind has one.

    Raises:
        StatusError: 400, the object names another namespace.

    """
    metadata = obj.setdefault("metadata", {})
    check_namespace(obj, namespaced=namespaced, namespace=namespace, on_create=True)
    for name in _SYSTEM_FIELDS:
        metadata.pop(name, None)


def fill_system_fields(obj: JSONObject, now: float) -> None:
    """Give a new object its UID and creation time."""
    metadata = obj["metadata"]
    metadata["uid"] = new_uid()
    metadata["creationTimestamp"] = meta.rfc3339(now)


def check_namespace(obj: JSONObject, *, namespaced: bool, namespace: str, on_create: bool = False) -> None:
    """Check that the object's namespace matches the request's ``namespace``, filling it in if empty.

    An object of a kind that is not ``namespaced`` loses its namespace.

    Raises:
        StatusError: 400, they differ, or ``on_create`` is set and the request has no namespace.

    """
    metadata = obj["metadata"]
    own = metadata.get("namespace") or ""
    if not namespaced:
        metadata.pop("namespace", None)
        return
    if not namespace and on_create:
        raise status.bad_request("an empty namespace may not be set during creation")
    if own and own != namespace:
        raise status.bad_request(NAMESPACE_MISMATCH)
    metadata["namespace"] = namespace


def keep_name(new: JSONObject, old: JSONObject) -> None:
    """Give ``new`` the name and namespace of ``old``, for which the update was authorized."""
    metadata, before = new.setdefault("metadata", {}), old["metadata"]
    metadata["name"] = before["name"]
    if "namespace" in before:
        metadata["namespace"] = before["namespace"]
    else:
        metadata.pop("namespace", None)


def begin_update(new: JSONObject, old: JSONObject, subresource: str = "") -> None:
    """Copy the metadata that clients cannot change from ``old`` to ``new``.

    An attempt to start a deletion or change its grace period by an update is left for validation to refuse.
    """
    metadata, before = new.setdefault("metadata", {}), old["metadata"]
    metadata.pop("selfLink", None)
    for name in _FIXED:
        is_refused = name == "deletionGracePeriodSeconds" or (name == "deletionTimestamp" and name not in before)
        if is_refused and not subresource and metadata.get(name) is not None:
            continue
        if name in before:
            metadata[name] = before[name]
        else:
            metadata.pop(name, None)
    # An update of whatever is there now: it speaks of the version that it found.
    metadata["resourceVersion"] = before["resourceVersion"]


def deduplicate_owners(obj: JSONObject, warn: Callable[[str], None]) -> None:
    """Drop owner references that equal an earlier one, with a warning."""
    references = obj["metadata"].get("ownerReferences") or []
    if len(references) < 2:
        return
    unique: dict[bytes, JSONObject] = {}
    repeated = []
    for reference in references:
        key = orjson.dumps(reference, option=orjson.OPT_SORT_KEYS)
        if key in unique:
            repeated.append(reference.get("uid") or "")
        unique[key] = reference
    if repeated:
        obj["metadata"]["ownerReferences"] = list(unique.values())
        warn(
            ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and "
            "may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: "
            + ", ".join(repeated)
        )


def check_identity(new: JSONObject, old: JSONObject, resource: GroupResource) -> None:
    """Reject an update whose uid or resourceVersion does not match the live object.

    Raises:
        StatusError: 409.

    """
    check_uid(new, old, resource)
    if meta.resource_version(new) not in {"", "0", meta.resource_version(old)}:
        raise status.conflict(resource, meta.name(old), CONFLICT)


def check_uid(new: JSONObject, old: JSONObject, resource: GroupResource) -> None:
    """Raise 409 if an update names another UID than that of ``old``, which is empty if there is no object."""
    name = meta.name(old) or meta.name(new)
    uid = meta.uid(new)
    if uid and uid != meta.uid(old):
        text = f"Precondition failed: UID in precondition: {uid}, UID in object meta: {meta.uid(old)}"
        raise status.conflict(resource, name, f"StorageError: invalid object, Code: 4, AdditionalErrorMsg: {text}")


CONFLICT = "the object has been modified; please apply your changes to the latest version and try again"
