"""Owners whose API version is not the request's.

A manager's paths are those of the version in which it wrote, and paths cannot be converted. So the objects are
converted to that version, and compared or pruned there. Upstream counterpart: structured-merge-diff's ``Converter``.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import fieldset, meta, typed
from sextant._shared.kube.apimachinery.fieldset import FieldSet
from sextant._shared.kube.apimachinery.schema import Schema

# What a conversion needs, whoever owns it.
_IDENTITY = fieldset.from_paths(("f:apiVersion",), ("f:kind",), ("f:metadata", "f:name"))


class Versions(NamedTuple):
    """A kind's schemas by apiVersion, and a function that returns an object in one of them."""

    schemas: Mapping[str, Callable[[], Schema | None]]
    convert: Callable[[JSONObject, str], JSONObject]

    def has_other_paths(self, obj: JSONObject, version: str) -> bool:
        """Whether conversion to ``version`` moves, adds or drops a field outside the metadata."""
        if not self._converts(obj, version):
            return False
        blank: JSONObject = {"metadata": {}}
        return self._paths(obj | blank) != self._paths(self.convert(obj, version) | blank)

    def dropped_nulls(self, obj: JSONObject, version: str) -> list[str]:
        """Return which of ``labels`` and ``annotations`` are null, and so are lost in a conversion to ``version``."""
        nulls = [name for name in ("labels", "annotations") if meta.metadata(obj).get(name, {}) is None]
        return nulls if self._converts(obj, version) else []

    def compare(self, old: JSONObject, new: JSONObject, version: str) -> typed.Comparison:
        return typed.compare(self.convert(old, version), self.convert(new, version), self.schemas[version]())

    def pruned(self, merged: JSONObject, owned: Mapping[str, FieldSet], last: FieldSet, version: str) -> JSONObject:
        """Remove what was applied ``last`` time, in ``version``, unless it is ``owned`` in any version."""
        schema, whole = self.schemas[version](), self.convert(merged, version)
        dropped = fieldset.difference(typed.with_named_fields(last, schema), self._kept(owned, version))
        rest = typed.remove(whole, dropped, schema)
        for other in sorted(owned.keys() & self.schemas.keys() - {version}):
            there = self.convert(merged, other)
            kept = fieldset.union(self._paths(self.convert(rest, other)), self._kept(owned, other))
            rest = typed.remove(there, fieldset.difference(self._paths(there), kept), self.schemas[other]())
        lost = fieldset.difference(self._paths(whole), self._paths(self.convert(rest, version)))
        if gone := fieldset.intersection(lost, dropped):
            return self.convert(typed.remove(whole, gone, schema, owned.get(version)), merged["apiVersion"])
        return merged

    def _converts(self, obj: JSONObject, version: str) -> bool:
        return version != obj["apiVersion"] and self.schemas.keys() >= {version, obj["apiVersion"]}

    def _kept(self, owned: Mapping[str, FieldSet], version: str) -> FieldSet:
        return typed.with_named_fields(fieldset.union(owned.get(version, {}), _IDENTITY), self.schemas[version]())

    def _paths(self, obj: JSONObject) -> FieldSet:
        schema = self.schemas[obj["apiVersion"]]()
        return typed.with_named_fields(typed.field_set(obj, schema), schema)
