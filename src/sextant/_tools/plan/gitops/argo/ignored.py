"""``ignoreDifferences`` under ``RespectIgnoreDifferences=true``: the named fields keep their live values in a sync."""

import re
from collections.abc import Iterator, Sequence
from typing import Any

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops.argo.globs import matches
from sextant._tools.plan.gitops.argo.specs import Ignored

type FieldPath = list[str | JSONObject]
"""Each step is a key, an index, or the fields by which items of a list are selected. No fields select every item."""

_JQ_STEP = re.compile(
    r"""\s*+\|?\s*+(?:
        \.?\[\]\?? (?: \s*\|\s*select\(\s*\.(?P<field>\w+)\s*==\s*"(?P<value>[^"\\]*)"\s*\) )?
      | \.(?P<name>\w+) | \."(?P<quoted>[^"\\]+)" | \.?\["(?P<key>[^"\\]+)"\] | \.?\[(?P<index>\d+)\]
    )\??\s*""",
    re.VERBOSE,
)


def jq_path(expression: str) -> FieldPath | None:
    """Parse a path of keys, indexes, ``[]`` and ``[] | select(.KEY == "TEXT")``. Return None for any other jq."""
    path: FieldPath = []
    position = 0
    while step := _JQ_STEP.match(expression, position):
        selected = {step["field"]: step["value"]} if step["field"] else {}
        path.append(step["name"] or step["quoted"] or step["key"] or step["index"] or selected)
        position = step.end()
    return path if position == len(expression) else None


def keep_live_values(desired: JSONObject, live: JSONObject, rules: Sequence[Ignored]) -> None:
    ref = ObjectRef.of(live)
    for rule in rules:
        is_named = rule.name in ("", ref.name) and rule.namespace in ("", ref.namespace)
        if is_named and matches(rule.kind, ref.kind) and matches(rule.group, ref.group):
            for path in filter(None, _paths(rule, live)):
                _copy(desired, live, path)


def _paths(rule: Ignored, live: JSONObject) -> Iterator[FieldPath | None]:
    for pointer in rule.json_pointers:
        yield [part.replace("~1", "/").replace("~0", "~") for part in pointer.split("/")[1:]]
    yield from map(jq_path, rule.jq_path_expressions)
    for entry in meta.metadata(live).get("managedFields") or ():
        if entry.get("manager") in rule.managed_fields_managers and entry.get("subresource") != "status":
            yield from _managed_paths(entry.get("fieldsV1") or {}, [])


def _managed_paths(fields: JSONObject, path: FieldPath) -> Iterator[FieldPath]:
    if not fields:
        yield path
    for key, below in fields.items():
        if key.startswith("f:"):
            yield from _managed_paths(below, [*path, key[2:]])
        elif key.startswith("k:"):
            yield from _managed_paths(below, [*path, orjson.loads(key[2:])])


def _copy(desired: Any, live: Any, path: FieldPath) -> None:
    step, *rest = path
    if isinstance(desired, list) and isinstance(live, list):
        for ours, theirs in zip(_indexes(desired, step), _indexes(live, step), strict=False):
            if rest:
                _copy(desired[ours], live[theirs], rest)
            else:
                desired[ours] = meta.clone(live[theirs])
    elif isinstance(desired, dict) and isinstance(live, dict):
        for key in live.keys() & ([step] if isinstance(step, str) else desired):
            if rest:
                _copy(desired.get(key), live[key], rest)
            else:
                desired[key] = meta.clone(live[key])


def _indexes(items: list[Any], step: str | JSONObject) -> list[int]:
    if isinstance(step, str):
        return [index for index in range(len(items)) if str(index) == step]
    return [
        index
        for index, item in enumerate(items)
        if not step or (isinstance(item, dict) and item.items() >= step.items())
    ]
