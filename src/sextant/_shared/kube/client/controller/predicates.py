"""Predicates: functions of (old, new) that decide whether an event enqueues a key.

``old`` is None for an addition, ``new`` is None for a deletion.
"""

from collections.abc import Callable

from sextant._shared.foundation.formats.jsonio import JSONObject

Predicate = Callable[[JSONObject | None, JSONObject | None], bool]


def always(_old: JSONObject | None, _new: JSONObject | None) -> bool:
    return True


def generation_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    """True if the generation changed, which happens on a spec change and when deletion starts."""
    return _changed(old, new, "generation")


def resource_version_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    """True for every real change, false for a resync."""
    return _changed(old, new, "resourceVersion")


def labels_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    return _changed(old, new, "labels")


def annotations_changed(old: JSONObject | None, new: JSONObject | None) -> bool:
    return _changed(old, new, "annotations")


def all_of(*predicates: Predicate) -> Predicate:
    return lambda old, new: all(predicate(old, new) for predicate in predicates)


def any_of(*predicates: Predicate) -> Predicate:
    return lambda old, new: any(predicate(old, new) for predicate in predicates)


def negated(predicate: Predicate) -> Predicate:
    return lambda old, new: not predicate(old, new)


def _changed(old: JSONObject | None, new: JSONObject | None, field: str) -> bool:
    if old is None or new is None:
        return True
    before, after = old["metadata"], new["metadata"]
    return before.get(field) != after.get(field) or bool(before.get("deletionTimestamp")) != bool(
        after.get("deletionTimestamp")
    )
