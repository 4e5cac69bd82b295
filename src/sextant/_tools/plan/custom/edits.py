"""Tells an ordinary edit of a custom resource from one whose effect only its operator knows.

An edit is ordinary if a schema describes each field that it touches. Then validation and the references say what can be
said of any object whose program does not run. It is not ordinary if the operator would replace pods because of it, or
would fetch or decrypt something. No edit is ordinary of an object that runs pods, or of a pool, from which objects draw
without naming it.
"""

import re
from collections.abc import Iterator
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.plan.custom.schemas import child

_SHAPES_PODS = re.compile(
    r"image\w*|\w+Image|version|kubernetesVersion|tag|digest|chart|replicas|instances|\w*[cC]ontainers|limits|requests"
    r"|volumeClaimTemplates?"
)
_RUNS_PODS = frozenset({"replicas", "instances", "containers", "tolerations", "affinity", "podTemplate"})
"""The fields that show that an operator makes pods of an object: at the top of its spec's schema, or anywhere in it."""
_COMES_FROM_OUTSIDE = re.compile(r"dataFrom|encrypted\w*")

type _Leaf = tuple[tuple[str, ...], str, bool]
"""The keys and list positions that lead to a value, the value, and whether the schema describes it."""


def is_ordinary(old: JSONObject | None, new: JSONObject, schema: JSONObject) -> bool:
    if not any(child(schema, key).get("properties") for key in new if key != "metadata"):
        return False
    before, after = (set(_leaves(_settings(obj), schema, ())) for obj in (old or {}, new))
    fields = {*(child(schema, "spec").get("properties") or ()), *(key for keys, _, _ in after for key in keys)}
    if new["kind"].endswith("Pool") or fields & _RUNS_PODS:
        return False
    for keys, _, is_described in before ^ after:
        if not is_described or any(_SHAPES_PODS.fullmatch(key) or _COMES_FROM_OUTSIDE.fullmatch(key) for key in keys):
            return False
    return True


def _settings(obj: JSONObject) -> JSONObject:
    return {key: value for key, value in obj.items() if key not in ("apiVersion", "kind", "metadata", "status")}


def _leaves(value: Any, schema: JSONObject, keys: tuple[str, ...]) -> Iterator[_Leaf]:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from _leaves(inner, child(schema, key), (*keys, key))
    elif isinstance(value, list) and value:
        for position, item in enumerate(value):
            yield from _leaves(item, schema.get("items") or {}, (*keys, str(position)))
    else:
        yield keys, repr(value), bool(schema.keys() & {"type", "x-kubernetes-int-or-string"})
