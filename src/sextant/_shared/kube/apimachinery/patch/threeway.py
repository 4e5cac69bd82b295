"""Three-way merge patches for client-side apply, computed from the last applied, the desired and the live object."""

from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import clone
from sextant._shared.kube.apimachinery.patch.merge import differs
from sextant._shared.kube.apimachinery.patch.ordering import identity, positions
from sextant._shared.kube.apimachinery.schema import Schema


def three_way(original: JSONObject, modified: JSONObject, current: JSONObject, schema: Schema | None) -> JSONObject:
    """Compute the three-way merge patch of client-side apply, to be applied to the live object ``current``.

    It adds and changes fields to match ``modified``, and deletes those removed since ``original``, the last applied
    configuration (empty if unknown). Fields that only others set are left alone.
    """
    return _diff_map(original, modified, current, schema)


def _child(schema: Schema | None, key: str) -> Schema | None:
    return schema.child(key) if schema is not None else None


def _diff_map(original: JSONObject, modified: JSONObject, current: JSONObject, schema: Schema | None) -> JSONObject:
    patch: JSONObject = {key: None for key in original if key not in modified and key in current}
    for key, value in modified.items():
        if value is None:
            if current.get(key) is not None:
                patch[key] = None
            continue
        patch |= _diff_field(key, original.get(key), value, current.get(key), _child(schema, key))
    if patch and schema is not None and "retainKeys" in schema.patch_strategy:
        patch["$retainKeys"] = sorted(key for key, value in modified.items() if value is not None)
    return patch


def _diff_field(key: str, original: Any, modified: Any, current: Any, schema: Schema | None) -> JSONObject:
    if isinstance(modified, dict) and isinstance(current, dict):
        inner = _diff_map(original if isinstance(original, dict) else {}, modified, current, schema)
        return {key: inner} if inner else {}
    if isinstance(modified, list) and isinstance(current, list) and schema is not None and _merges(schema):
        return _diff_list(key, original if isinstance(original, list) else [], modified, current, schema)
    return {key: clone(modified)} if differs(current, modified) else {}


def _merges(schema: Schema) -> bool:
    return "merge" in schema.patch_strategy


def _diff_list(key: str, original: list[Any], modified: list[Any], current: list[Any], schema: Schema) -> JSONObject:
    if schema.patch_merge_key and all(isinstance(item, dict) for item in [*original, *modified, *current]):
        return _diff_objects(key, original, modified, current, schema)
    wanted, there = positions(modified, ""), positions(current, "")
    gone = [item for item in original if identity(item, "") not in wanted and identity(item, "") in there]
    added = [item for item in modified if identity(item, "") not in there]
    patch: JSONObject = {}
    if gone:
        patch[f"$deleteFromPrimitiveList/{key}"] = gone
    if added:
        patch[key] = added
    return patch | ({f"$setElementOrder/{key}": clone(modified)} if patch else {})


def _diff_objects(
    key: str, original: list[JSONObject], modified: list[JSONObject], current: list[JSONObject], schema: Schema
) -> JSONObject:
    name = schema.patch_merge_key
    changes = []
    wanted, there = positions(modified, name), positions(current, name)
    live, before = _by_occurrence(current, name), _by_occurrence(original, name)
    for occurrence, item in _by_occurrence(modified, name).items():
        if occurrence not in live:
            changes.append(clone(item))
            continue
        inner = _diff_map(before.get(occurrence, {}), item, live[occurrence], schema.items)
        if inner:
            changes.append({name: item.get(name), **inner})
    gone = [
        item for own, item in ((identity(item, name), item) for item in original) if own in there and own not in wanted
    ]
    changes += [{name: item.get(name), "$patch": "delete"} for item in gone]
    if not changes and _same_order(modified, current, name):
        return {}
    order = {f"$setElementOrder/{key}": [{name: item.get(name)} for item in modified]}
    return order | ({key: changes} if changes else {})


def _by_occurrence(items: list[JSONObject], name: str) -> dict[tuple[Any, int], JSONObject]:
    """Index items by their merge key and its count so far. A key may repeat, as one port does for TCP and UDP."""
    counts: dict[Any, int] = {}
    indexed = {}
    for item in items:
        own = identity(item, name)
        counts[own] = counts.get(own, 0) + 1
        indexed[own, counts[own]] = item
    return indexed


def _same_order(modified: list[JSONObject], current: list[JSONObject], name: str) -> bool:
    there = {occurrence: index for index, occurrence in enumerate(_by_occurrence(current, name))}
    found = [there.get(occurrence, -1) for occurrence in _by_occurrence(modified, name)]
    return found == sorted(found)
