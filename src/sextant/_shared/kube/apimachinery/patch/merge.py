"""JSON merge patch (RFC 7386): objects merge, null removes, everything else replaces."""

from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import clone
from sextant._shared.kube.apimachinery.patch.errors import PatchError, check_nesting
from sextant._shared.kube.apimachinery.steps import count_step


def apply(doc: JSONObject, patch: Any) -> JSONObject:
    """Return ``doc`` with ``patch`` merged in."""
    if not isinstance(patch, dict):
        raise PatchError("json: cannot unmarshal: a merge patch must be an object")
    check_nesting(patch)
    merged = clone(doc)
    _merge(merged, clone(patch))
    found: JSONObject = merged
    return found


def _merge(target: JSONObject, patch: JSONObject) -> None:
    for key, value in patch.items():
        count_step()
        if value is None:
            target.pop(key, None)
        elif isinstance(value, dict):
            inner = target.get(key)
            if not isinstance(inner, dict):
                inner = target[key] = {}
            _merge(inner, value)
        else:
            target[key] = value


def diff(old: JSONObject, new: JSONObject) -> JSONObject:
    """Return the smallest JSON merge patch that turns ``old`` into ``new``.

    Null values inside ``new``'s objects cannot be expressed.
    """
    patch: JSONObject = {key: None for key in old if key not in new}
    for key, value in new.items():
        before = old.get(key)
        if isinstance(value, dict) and isinstance(before, dict):
            inner = diff(before, value)
            if inner:
                patch[key] = inner
        elif key not in old or differs(before, value):
            patch[key] = clone(value)
    return patch


def differs(left: Any, right: Any) -> bool:
    """Whether two JSON values differ. Unlike with Python's ``!=``, 1 and true are different."""
    if isinstance(left, dict) and isinstance(right, dict):
        return left.keys() != right.keys() or any(differs(left[key], right[key]) for key in left)
    if isinstance(left, list) and isinstance(right, list):
        return len(left) != len(right) or any(differs(*pair) for pair in zip(left, right, strict=True))
    return bool(left != right or isinstance(left, bool) != isinstance(right, bool))
