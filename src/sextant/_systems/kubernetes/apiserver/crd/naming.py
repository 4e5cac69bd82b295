"""Name conflict detection for CRDs: the accepted names and the related conditions."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.kubernetes.apiserver.crd import definition
from sextant._systems.kubernetes.apiserver.crd.definition import (
    ESTABLISHED,
    NAMES_ACCEPTED,
    TERMINATING,
    with_condition,
)

# Written by releases that did not call conversion webhooks.
_FORMER_CONDITION = "ConversionWebhookReady"


def status_of(crd: JSONObject, others: Iterable[JSONObject], now: str) -> JSONObject:
    """Compute a CRD's status: its accepted names and conditions.

    Its names are checked for conflicts with the CRDs in ``others``. ``now`` is the time for conditions that change.
    """
    status: JSONObject = dict(crd.get("status") or {})
    accepted, conflict = _accept(crd, others)
    conditions = list(status.get("conditions") or [])
    names_condition = _condition(NAMES_ACCEPTED, not conflict, *(conflict or ("NoConflicts", "no conflicts found")))
    conditions = with_condition(conditions, names_condition, now)
    is_established = definition.has_condition(crd, ESTABLISHED) or not conflict
    reason = (
        ("InitialNamesAccepted", "the initial names have been accepted")
        if is_established
        else (
            "NotAccepted",
            "not all names are accepted",
        )
    )
    conditions = with_condition(conditions, _condition(ESTABLISHED, is_established, *reason), now)
    conditions = [item for item in conditions if item.get("type") != _FORMER_CONDITION]
    if definition.is_terminating(crd):
        text = ("InstanceDeletionInProgress", "CustomResource deletion is in progress")
        conditions = with_condition(conditions, _condition(TERMINATING, True, *text), now)
    stored = list(status.get("storedVersions") or [])
    storage = definition.storage_version(crd)
    if storage not in stored:
        stored.append(storage)
    return status | {"acceptedNames": accepted, "conditions": conditions, "storedVersions": stored}


def _condition(type_: str, holds: bool, reason: str, message: str) -> JSONObject:
    return {"type": type_, "status": "True" if holds else "False", "reason": reason, "message": message}


def _accept(crd: JSONObject, others: Iterable[JSONObject]) -> tuple[JSONObject, tuple[str, str] | None]:
    """Return a CRD's acceptedNames, and the reason and message of its first name conflict, if any."""
    taken_names: dict[str, str] = {}
    taken_kinds: dict[str, str] = {}
    group = definition.group(crd)
    for resource in catalog().resources():
        if resource.group == group:
            taken_names |= dict.fromkeys((resource.plural, resource.singular, *resource.short_names), resource.plural)
            taken_kinds |= dict.fromkeys((resource.kind, resource.list_kind), resource.plural)
    for other in others:
        if definition.group(other) != group or meta.name(other) == meta.name(crd):
            continue
        accepted = (other.get("status") or {}).get("acceptedNames") or {}
        for name in (accepted.get("plural"), accepted.get("singular"), *(accepted.get("shortNames") or [])):
            taken_names[str(name)] = meta.name(other)
        for name in (accepted.get("kind"), accepted.get("listKind")):
            taken_kinds[str(name)] = meta.name(other)
    wanted = definition.names(crd)
    conflict: tuple[str, str] | None = None
    result: JSONObject = dict((crd.get("status") or {}).get("acceptedNames") or {"kind": "", "plural": ""})
    for key, label, taken in (
        ("plural", "PluralConflict", taken_names),
        ("singular", "SingularConflict", taken_names),
        ("shortNames", "ShortNamesConflict", taken_names),
        ("kind", "KindConflict", taken_kinds),
        ("listKind", "ListKindConflict", taken_kinds),
    ):
        value = wanted.get(key)
        values = value if isinstance(value, list) else [value] if value else []
        clash = next((name for name in values if name in taken), None)
        if clash is not None:
            conflict = conflict or (label, f'"{clash}" is already in use')
        elif value:
            result[key] = value
        else:
            result.pop(key, None)
    if wanted.get("categories"):
        result["categories"] = wanted["categories"]
    else:
        result.pop("categories", None)
    return result, conflict
