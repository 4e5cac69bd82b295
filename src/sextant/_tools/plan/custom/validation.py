"""Validates a custom resource by a schema that may not be the one in the cluster.

A catalogue may be older or newer than the cluster's CRD. So a fault counts only if the object did not have it before.
And it is certain only if no running object has it too, and, for an unknown field, if that looks like a slip.
"""

import re
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from functools import cached_property
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.schema.node import compile_schema
from sextant._systems.kubernetes.apiserver.crd import rules
from sextant._tools.plan.custom.schemas import child

_INDEX = re.compile(r"\[\d+\]")
_UNKNOWN = "unknown"


class Fault(NamedTuple):
    """A violation of a schema. ``place`` is its kind and its path without the positions in lists."""

    place: tuple[str, str]
    message: str
    is_certain: bool


class Validator:
    """Judges the objects of one kind and version. ``running`` are those that the cluster has accepted."""

    def __init__(self, openapi: JSONObject, running: Iterable[JSONObject]) -> None:
        self._openapi = openapi
        self._schema = compile_schema(openapi)
        self._rules = rules.compile_rules(openapi)
        self._running = running
        if self._rules:
            _forget_faults(self._rules)

    def new_faults(self, old: JSONObject | None, new: JSONObject) -> list[Fault]:
        known = {_INDEX.sub("", fault.message) for fault in self._faults(old, None)} if old else set()
        found = (fault for fault in self._faults(new, old) if _INDEX.sub("", fault.message) not in known)
        return [fault._replace(is_certain=fault.is_certain and fault.place not in self._tolerated) for fault in found]

    @cached_property
    def _tolerated(self) -> set[tuple[str, str]]:
        return {fault.place for obj in self._running for fault in self._faults(obj, None)}

    def _faults(self, obj: JSONObject, old: JSONObject | None) -> Iterator[Fault]:
        stored, unknown = self._stored(obj)
        errors = self._schema.validate(stored)
        if self._rules and not errors:
            errors = rules.check(self._rules, stored, self._stored(old)[0] if old else None, [])
        for error in errors:
            yield Fault((error.type, _INDEX.sub("", error.field)), str(error), is_certain=True)
        for path in unknown:
            hint = _slip(self._openapi, _INDEX.sub("", path))
            yield Fault((_UNKNOWN, _INDEX.sub("", path)), f"{path}: unknown field{hint}", is_certain=bool(hint))

    def _stored(self, obj: JSONObject) -> tuple[JSONObject, list[str]]:
        """Return an object as an API server validates it, and the paths of the fields that it has pruned."""
        stored: JSONObject = meta.clone({key: value for key, value in obj.items() if key != "status"})
        stored["metadata"] = {"name": meta.name(obj)}
        unknown = self._schema.prune(stored)
        self._schema.default(stored)
        stored.pop("status", None)
        return stored, unknown


def _forget_faults(node: rules.RuleNode) -> None:
    """Drop the compile errors of a schema's rules, at every depth.

    A rule that does not compile is a defect of the schema, and not of the object.
    """
    node.faults.clear()
    for inner in (*node.properties.values(), *node.others, *filter(None, [node.each])):
        _forget_faults(inner)


def _slip(openapi: JSONObject, path: str) -> str:
    """Return a hint if an unknown field is a known one that is misspelt, or is indented one level wrong."""
    *parents, name = path.split(".")
    outer: JSONObject = {}
    schema = openapi
    for key in parents:
        outer = schema
        schema = _element(child(schema, key))
    siblings = schema.get("properties") or {}
    spellings = {key.lower(): key for key in siblings}
    if similar := get_close_matches(name.lower(), spellings, n=1, cutoff=0.85):
        return f"; did you mean {spellings[similar[0]]}?"
    if name in (outer.get("properties") or {}):
        return "; it belongs one level higher"
    homes = [key for key, inner in siblings.items() if name in (_element(inner).get("properties") or {})]
    return f"; it belongs below {homes[0]}" if homes else ""


def _element(schema: JSONObject) -> JSONObject:
    items: JSONObject = schema.get("items") or schema
    return items
