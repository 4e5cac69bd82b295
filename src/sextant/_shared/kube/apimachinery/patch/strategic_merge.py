"""Strategic merge patch: lists merge by the keys that the schema names, and directives say what to remove.

The directives are ``$patch`` (replace, delete), ``$retainKeys``, ``$deleteFromPrimitiveList/<field>`` and
``$setElementOrder/<field>``.
"""

from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject, without_nulls
from sextant._shared.kube.apimachinery.go_values import go_format
from sextant._shared.kube.apimachinery.meta import clone
from sextant._shared.kube.apimachinery.patch.errors import PatchError, PatchKind, check_nesting
from sextant._shared.kube.apimachinery.patch.ordering import identity, normalize_order, positions
from sextant._shared.kube.apimachinery.patch.threeway import three_way
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._shared.kube.apimachinery.steps import count_step

__all__ = ["apply", "three_way"]

_PATCH, _RETAIN = "$patch", "$retainKeys"
_DELETE_PRIMITIVES, _ORDER = "$deleteFromPrimitiveList/", "$setElementOrder/"


def apply(doc: JSONObject, patch: Any, schema: Schema | None) -> JSONObject:
    """Return ``doc`` with ``patch`` merged in as ``schema`` says; without a schema, lists are replaced."""
    if not isinstance(patch, dict):
        raise PatchError("json: cannot unmarshal: a strategic merge patch must be an object")
    check_nesting(patch)
    return _merge_map(clone(doc), clone(patch), schema)


class _List(NamedTuple):
    """The strategic merge rules of one list field."""

    merges: bool
    key: str
    items: Schema | None


def _list_of(schema: Schema | None) -> _List:
    if schema is None:
        return _List(merges=False, key="", items=None)
    return _List("merge" in schema.patch_strategy, schema.patch_merge_key, schema.items)


def _child(schema: Schema | None, key: str) -> Schema | None:
    return schema.child(key) if schema is not None else None


def _refusal(message: str) -> PatchError:
    return PatchError(message, PatchKind.UNCLASSIFIED)


def _unknown_directive(patch: JSONObject) -> PatchError:
    return _refusal(f"unknown patch type: {go_format(patch[_PATCH])} in map: {go_format(patch)}")


def _merge_map(original: JSONObject, patch: JSONObject, schema: Schema | None) -> JSONObject:
    if _PATCH in patch:
        if patch[_PATCH] not in ("replace", "delete"):
            raise _unknown_directive(patch)
        return patch if patch.pop(_PATCH) == "replace" else {}
    if _RETAIN in patch:
        _retain(original, patch, patch.pop(_RETAIN))
    _merge_ordered_lists(original, patch, schema)
    for key, value in patch.items():
        count_step()
        if key.startswith(_DELETE_PRIMITIVES):
            _delete_primitives(original, key.removeprefix(_DELETE_PRIMITIVES), value)
        elif value is not None and type(value) is type(original.get(key)):
            original[key] = _merge_value(original[key], value, _child(schema, key), key)
        elif value is None or _has_directive(value):
            original.pop(key, None)
        else:
            original[key] = _without_directives(without_nulls(value))
    return original


def _merge_value(original: Any, patch: Any, schema: Schema | None, key: str) -> Any:
    """Merge two values of one type."""
    if isinstance(original, dict) and (schema is None or "replace" not in schema.patch_strategy):
        return _merge_map(original, patch, schema)
    if isinstance(original, list) and _list_of(schema).merges:
        return _merge_list(original, patch, _list_of(schema), key)
    return patch


def _retain(original: JSONObject, patch: JSONObject, keys: Any) -> None:
    if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
        raise PatchError("invalid patch format of retainKeys")
    if any(key not in keys for key, value in patch.items() if value is not None and not key.startswith("$")):
        raise PatchError("invalid patch format of retainKeys")
    for key in [key for key in original if key not in keys]:
        del original[key]


def _delete_primitives(original: JSONObject, key: str, values: Any) -> None:
    if not isinstance(values, list):
        raise PatchError(f"invalid patch format of {_DELETE_PRIMITIVES}{key}: expected a list")
    found = original.get(key)
    if isinstance(found, list):
        gone = positions(values, "")
        original[key] = [item for item in found if identity(item, "") not in gone]


def _merge_ordered_lists(original: JSONObject, patch: JSONObject, schema: Schema | None) -> None:
    """Merge each list that has a ``$setElementOrder`` directive, and put its elements in that order."""
    for directive in [key for key in patch if key.startswith(_ORDER)]:
        key, order = directive.removeprefix(_ORDER), patch.pop(directive)
        child = _child(schema, key)
        merge_key = _list_of(child).key
        before, change = original.get(key, []), patch.get(key, [])
        if not all(isinstance(part, list) for part in (order, before, change)):
            raise _refusal(f"invalid patch format of {directive}: expected a list")
        _check_order(change, order, merge_key)
        if key in patch:
            del patch[key]
            original[key] = _merge_value(before, change, child, key) if key in original else _without_directives(change)
        if key in original:
            original[key] = normalize_order(original[key], order, _places(before, change, merge_key), merge_key)


def _places(before: list[Any], change: list[Any], key: str) -> list[Any]:
    """Return the order of the live list for ``$setElementOrder``.

    Upstream edits that list in place, so new elements count as its last ones where deleted ones left room.
    """
    deleted = positions([item for item in change if _has_directive(item)], key)
    kept = [item for item in before if identity(item, key) not in deleted]
    known = positions(kept, key)
    fresh = [item for item in change if not _has_directive(item) and identity(item, key) not in known]
    return (kept + fresh)[: len(before)]


def _check_order(change: list[Any], order: list[Any], key: str) -> None:
    """Reject a patch list whose elements are missing from its ``$setElementOrder`` list or are in a different order."""
    remaining = (identity(item, key) for item in order)
    if order and not all(identity(item, key) in remaining for item in change if not _has_directive(item)):
        lists = f"{go_format(change)}\n doesn't match $setElementOrder list:\n{go_format(order)}"
        raise _refusal(f"The order in patch list:\n{lists}\n")


def _merge_list(original: list[Any], patch: list[Any], rules: _List, field: str) -> list[Any]:
    if not original and not patch:
        return original
    if not any(isinstance(item, dict) for item in [*original, *patch]):
        merged = list({identity(item, ""): item for item in [*original, *patch]}.values())
        return normalize_order(merged, patch, original, "")
    if not all(isinstance(item, dict) for item in [*original, *patch]):
        raise _refusal(f"list element types are not identical: {go_format([original, patch])}")
    if not rules.key:
        raise _refusal(f"cannot merge lists without merge key for {field}")
    kept, changes, replaced = _take_special(original, patch, rules.key)
    if replaced:
        return changes
    merged = _merge_items(kept, changes, rules)
    return normalize_order(merged, changes, kept, rules.key)


def _key_of(item: JSONObject, key: str) -> Any:
    if key not in item:
        raise _refusal(f"map: {go_format(item)} does not contain declared merge key: {key}")
    return item[key]


def _take_special(
    original: list[JSONObject], patch: list[JSONObject], key: str
) -> tuple[list[JSONObject], list[JSONObject], bool]:
    """Apply the ``$patch`` directives in the elements of a patch list whose merge key is ``key``.

    Returns the ``original`` elements that were not deleted, the ``patch`` elements left to merge, and whether ``$patch:
    replace`` asks to replace the whole list.
    """
    kept, changes, replaced = original, [], False
    for item in patch:
        count_step()
        match item.get(_PATCH):
            case None:
                changes.append(item)
            case "delete":
                value = _key_of(item, key)
                kept = [found for found in kept if found.get(key) != value]
            case "replace":
                replaced = True
            case "merge":
                raise _refusal("merging lists cannot yet be specified in the patch")
            case _:
                raise _unknown_directive(item)
    return kept, changes, replaced


def _merge_items(original: list[JSONObject], patch: list[JSONObject], rules: _List) -> list[JSONObject]:
    merged = list(original)
    places = positions(merged, rules.key)
    for change in patch:
        count_step()
        _key_of(change, rules.key)
        value = identity(change, rules.key)
        if value in places:
            position = places[value]
            merged[position] = _merge_map(merged[position], dict(change), rules.items)
        else:
            places[value] = len(merged)
            merged.append(change)
    return merged


def _without_directives(value: Any) -> Any:
    """Return a value that has nothing to merge with. As upstream, an object with ``$patch`` is left out whole."""
    if isinstance(value, dict):
        return {key: _without_directives(item) for key, item in value.items() if not _has_directive(item)}
    if isinstance(value, list):
        return [_without_directives(item) for item in value if not _has_directive(item)]
    return value


def _has_directive(value: Any) -> bool:
    return isinstance(value, dict) and _PATCH in value
