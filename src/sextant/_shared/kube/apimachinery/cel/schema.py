"""CEL types derived from structural schemas, and the escaping of field names."""

import re
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final

from sextant._shared.kube.apimachinery.cel.syntax import RESERVED
from sextant._shared.kube.apimachinery.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    STRING,
    TIMESTAMP,
    Type,
    list_of,
    map_of,
    object_of,
)

REQUEST_BYTES: Final = 3 * 1024 * 1024
_LEAST_BYTES: Final = {"boolean": 4, "string": 2, "array": 2, "duration": 3, "date": 12, "date-time": 21}
_MOST_BYTES: Final = {"duration": 32, "date": 12, "date-time": 32}
_LONGEST_NAMES: Final = {"name": 253, "generateName": 252}
_SCALARS: Final = {"boolean": BOOL, "integer": INT, "number": DOUBLE}
_FORMATS: Final = {"byte": BYTES, "duration": DURATION, "date": TIMESTAMP, "date-time": TIMESTAMP}
_KEYWORDS: Final = RESERVED | {"true", "false", "null", "in"}
_MARKS: Final = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_ESCAPED: Final = {escaped: mark for mark, escaped in _MARKS.items()}
_NAME: Final = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")


def escape(name: str) -> str | None:
    """Escape a schema property name as a CEL identifier. Returns None if CEL cannot access the property."""
    if name in _KEYWORDS:
        return f"__{name}__"
    escaped = re.sub(r"__|[.\-/]", lambda match: _MARKS[match[0]], name)
    return escaped if _NAME.fullmatch(escaped) else None


@lru_cache(maxsize=4096)
def unescape(name: str) -> str:
    """Convert an escaped CEL identifier back to the schema property name."""
    if name.startswith("__") and name.endswith("__") and name[2:-2] in _KEYWORDS:
        return name[2:-2]
    return re.sub("|".join(_ESCAPED), lambda match: _ESCAPED[match[0]], name)


def type_of_schema(schema: Mapping[str, Any], *, is_root: bool = False) -> Type:
    """Return the CEL type of a structural schema.

    The root and embedded resources always have ``apiVersion``, ``kind`` and ``metadata`` with its name fields.
    """
    if schema.get("x-kubernetes-int-or-string"):
        return replace(DYN, max_size=_most_characters(schema))
    kind = schema.get("type")
    if kind == "array":
        items, is_unordered = schema.get("items") or {}, schema.get("x-kubernetes-list-type") in {"set", "map"}
        maximum = schema.get("maxItems", (REQUEST_BYTES - 2) // (least_bytes(items) + 1))
        return replace(list_of(type_of_schema(items)), max_size=maximum, is_unordered=is_unordered)
    if kind == "object":
        return _object(schema, is_root=is_root or bool(schema.get("x-kubernetes-embedded-resource")))
    if kind == "string":
        return _string(schema)
    return _SCALARS.get(kind or "", DYN)


def least_bytes(schema: Mapping[str, Any]) -> int:
    """Return the minimum JSON size of a value of this schema. It bounds how many such values fit into one request."""
    if schema.get("type") != "object":
        return _LEAST_BYTES.get(schema.get("format", "")) or _LEAST_BYTES.get(schema.get("type", ""), 1)
    required = ((name, (schema.get("properties") or {}).get(name)) for name in schema.get("required") or ())
    return 2 + sum(len(name) + least_bytes(one) + 4 for name, one in required if one and "default" not in one)


def _string(schema: Mapping[str, Any]) -> Type:
    form = schema.get("format", "")
    if form not in _FORMATS:
        return replace(STRING, max_size=_most_characters(schema))
    return replace(_FORMATS[form], max_size=_MOST_BYTES.get(form) or schema.get("maxLength", REQUEST_BYTES - 2))


def _most_characters(schema: Mapping[str, Any]) -> int:
    if "maxLength" in schema:
        return 4 * int(schema["maxLength"])
    return max((len(str(value)) for value in schema.get("enum") or ()), default=REQUEST_BYTES - 2)


def _object(schema: Mapping[str, Any], *, is_root: bool) -> Type:
    more = schema.get("additionalProperties")
    if isinstance(more, Mapping):
        maximum = schema.get("maxProperties", (REQUEST_BYTES - 2) // (least_bytes(more) + 6))
        return replace(map_of(STRING, type_of_schema(more)), max_size=maximum)
    properties = schema.get("properties") or {}
    if not properties and schema.get("x-kubernetes-preserve-unknown-fields") and not is_root:
        return DYN
    fields = {escaped: type_of_schema(one) for name, one in properties.items() if (escaped := escape(name)) is not None}
    fields |= {name: fields[f"__{name}__"] for name in RESERVED & properties.keys()}
    if is_root:
        fields |= _type_and_object_meta(properties)
    return object_of("object", fields)


def _type_and_object_meta(properties: Mapping[str, Any]) -> dict[str, Type]:
    """Return the fields that every resource has. Declared lengths count in full only if all four are declared."""
    names = (properties.get("metadata") or {}).get("properties") or {}
    if not ({"apiVersion", "kind"} <= properties.keys() and _LONGEST_NAMES.keys() <= names.keys()):
        properties = {"apiVersion": {}, "kind": {}}
        names = {
            name: {"maxLength": min(names.get(name, {}).get("maxLength", most), most)}
            for name, most in _LONGEST_NAMES.items()
        }
    metadata = object_of("metadata", {name: _string(names[name]) for name in _LONGEST_NAMES})
    return {"apiVersion": _string(properties["apiVersion"]), "kind": _string(properties["kind"]), "metadata": metadata}
