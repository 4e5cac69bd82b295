"""Leaves the mistyped values of a CRD's schema out of protobuf, which cannot carry them.

Releases up to 0.2.0 stored whatever stood below ``items`` and ``additionalProperties``, such as ``required: true``.
"""

from functools import cache
from typing import Any, Final

from sextant.apimachinery.protobuf.fields import Field, fields_of
from sextant.foundation.jsonio import JSONObject

_PACKAGE: Final = "k8s.io.apiextensions_apiserver.pkg.apis.apiextensions.v1."
_STRUCTS: Final = ("JSONSchemaProps", "ValidationRule", "ExternalDocumentation")
SCHEMA_MESSAGES: Final = frozenset(_PACKAGE + name for name in _STRUCTS)
_JSON_TYPES: Final[dict[str, tuple[type, ...]]] = {
    "string": (str,),
    "bool": (bool,),
    "double": (int, float),
    "JSONSchemaPropsOrBool": (dict, bool),
}
_ITEMS_OF_UNIONS: Final = {"JSONSchemaPropsOrArray": dict, "JSONSchemaPropsOrStringArray": str}


def well_typed(message: str, document: JSONObject) -> JSONObject:
    """Return the members of one of the ``SCHEMA_MESSAGES`` that fit their fields. Nested structs are not entered."""
    fields = _fields_by_name(message)
    kept: JSONObject = {}
    for name, value in document.items():
        if (field := fields.get(name)) is None:
            continue
        if field.is_map:
            if isinstance(value, dict):
                kept[name] = {key: entry for key, entry in value.items() if _fits(field, entry)}
        elif field.is_repeated:
            if isinstance(value, list):
                kept[name] = [item for item in value if _fits(field, item)]
        elif _fits(field, value):
            kept[name] = value
    return kept


@cache
def _fields_by_name(message: str) -> dict[str, Field]:
    return {field.json_name: field for field in fields_of(message)}


def _fits(field: Field, value: Any) -> bool:
    type_name = field.value_type.rpartition(".")[2]
    if value is None or type_name == "JSON":
        return True
    if type_name == "int64":
        return type(value) in (int, float) and -(2**63) <= value < 2**63 and bool(value == int(value))
    if isinstance(value, list) and type_name in _ITEMS_OF_UNIONS:
        return all(isinstance(item, _ITEMS_OF_UNIONS[type_name]) for item in value)
    return type(value) in _JSON_TYPES.get(type_name, (dict,))
