"""Turns committed writes into the records of the history, and decides which writes are churn. No I/O."""

from typing import Final, NamedTuple

import orjson

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Change, EventSummary, Operation
from sextant._shared.kube.kinds.project_updates import without_updates
from sextant._shared.kube.kinds.workloads.diff import diff, mask
from sextant._systems.kubernetes.apiserver.objects.verbs import Commit

_CONTROL_PLANE: Final = (
    "system:apiserver",
    "system:bundled-objects",
    "system:controller:",
    "system:kube-controller-manager",
    "system:kube-scheduler",
    "system:node:",
    "system:sextant:",
    "system:serviceaccount:kube-system:",
)
_EVENTS: Final = (("", "events"), ("events.k8s.io", "events"))
_DERIVED_FROM_SERVICES: Final = (
    ("", "endpoints"),
    ("discovery.k8s.io", "endpointslices"),
    ("networking.k8s.io", "ipaddresses"),
)
_VOLUMES: Final = (("", "persistentvolumeclaims"), ("", "persistentvolumes"))
_MAX_NAME: Final = 256


class Author(NamedTuple):
    """Who made a write, with which program, and through which subresource."""

    user: str
    manager: str = ""
    subresource: str = ""
    impersonated_by: str = ""


class Write(NamedTuple):
    """A commit that waits to be recorded. ``is_encrypted`` is set if its resource is encrypted at rest."""

    commit: Commit
    author: Author
    time: float
    is_encrypted: bool = False


def is_churn(commit: Commit, author: Author) -> bool:
    """Whether a write is left out whatever it changes: leases, controllers' status and endpoints, events' deletion.

    Another author's write through ``/status`` is compared, since it may change labels and annotations too.
    """
    resource = (commit.resource.group, commit.resource.plural)
    return (
        resource == ("coordination.k8s.io", "leases")
        or (
            (author.subresource == "status" or resource in _DERIVED_FROM_SERVICES)
            and author.user.startswith(_CONTROL_PLANE)
        )
        or (resource in _EVENTS and commit.new is None)
    )


def record_of(write: Write) -> Change | None:
    """Return the record of a write; None if it changed only the status or system metadata."""
    commit, author = write.commit, write.author
    old, new = (orjson.loads(value) if value else None for value in with_checkpoints((commit.old, commit.new)))
    obj: JSONObject = new or old or {}
    if (commit.resource.group, commit.resource.plural) in _EVENTS:
        return _event(write, obj)
    if (commit.resource.group, commit.resource.plural) == ("", "configmaps"):
        old, new = (without_updates(one) if one else None for one in (old, new))
    operation = _operation(old, new)
    is_automatic = author.user.startswith(_CONTROL_PLANE) and author.subresource != "scale"
    if author.user.startswith("system:serviceaccount:"):  # an add-on in kube-system also edits what it does not own
        is_automatic = is_automatic and (operation != "update" or _is_bookkeeping(commit, obj))
    if operation == "remove" or (is_automatic and operation != "update"):
        old = new = None  # a controller's objects are copies of a template, which has its own record
    fields, is_truncated = diff(old, None if operation == "delete" else new, conceal=write.is_encrypted)
    if operation == "update" and not fields:
        return None
    return Change(
        f"{meta.uid(obj)}/{commit.revision}",
        meta.rfc3339_micro(write.time),
        operation,
        commit.resource.kind,
        meta.name(obj),
        author.user[:_MAX_NAME],
        commit.resource.group,
        commit.resource.plural,
        meta.namespace(obj),
        author.subresource,
        author.manager[:_MAX_NAME],
        author.impersonated_by[:_MAX_NAME],
        is_automatic,
        tuple(fields),
        is_truncated,
    )


def _is_bookkeeping(commit: Commit, obj: JSONObject) -> bool:
    """Whether controllers edit an object as a matter of course: one that has an owner, or a volume as it is bound."""
    return meta.controller_of(obj) is not None or (commit.resource.group, commit.resource.plural) in _VOLUMES


def _operation(old: JSONObject | None, new: JSONObject | None) -> Operation:
    if old is None:
        return "create"
    if meta.deletion_timestamp(old):
        return "update" if new else "remove"
    return "update" if new and not meta.deletion_timestamp(new) else "delete"


def _event(write: Write, event: JSONObject) -> Change:
    """Return an Event's record. It has the Event's UID, so that each repetition replaces the one before."""
    subject = event.get("involvedObject") or {}
    count = (event.get("series") or {}).get("count") or event.get("count") or 1
    message = "" if write.is_encrypted else mask(event.get("message", ""))
    return Change(
        meta.uid(event),
        meta.rfc3339_micro(write.time),
        "event",
        subject.get("kind", "")[:_MAX_NAME],
        subject.get("name", "")[:_MAX_NAME],
        write.author.user[:_MAX_NAME],
        subject.get("apiVersion", "").rpartition("/")[0][:_MAX_NAME],
        namespace=meta.namespace(event),
        event=EventSummary(event.get("type", "")[:_MAX_NAME], event.get("reason", "")[:_MAX_NAME], message, count),
    )
