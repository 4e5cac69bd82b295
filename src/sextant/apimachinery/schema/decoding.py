"""Decodes built-in kinds as Go's JSON decoder would: the same type errors and normalization.

One walk finds unknown fields and values of a wrong type and, in place, removes nulls and unknown fields and rewrites
quantities. Walkers return ``(path, problem)`` pairs relative to their own value; a ``None`` problem is an unknown
field.
"""

import base64
import binascii
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from sextant.apimachinery import meta
from sextant.apimachinery.field import format_float
from sextant.apimachinery.quantity import Quantity, QuantityError
from sextant.apimachinery.schema.navigation import SchemaNode
from sextant.foundation.go.quoting import quote
from sextant.foundation.jsonio import JSONObject


@dataclass(frozen=True, slots=True)
class DecodeError:
    """A type error as Go's JSON decoder reports it: ``expected`` is a Go type, ``got`` the JSON value's kind.

    Go reports only the struct field, so it omits the last ``below_field`` characters of the path (map keys and list
    indexes).
    """

    path: str
    expected: str
    got: str
    struct: str = ""
    detail: str = ""
    below_field: int = 0

    def at(self, path: str) -> "DecodeError":
        return replace(self, path=path)

    @property
    def message(self) -> str:
        """Return Go's error message, without the prefix ``<Kind> in version "v1" cannot be handled as a <Kind>:``."""
        if self.detail:
            return self.detail
        if not self.struct:
            return f"json: cannot unmarshal {self.got} into Go value of type {self.expected}"
        path = self.path[: len(self.path) - self.below_field]
        names = ".".join(part.partition("[")[0] for part in path.split("."))
        return f"json: cannot unmarshal {self.got} into Go struct field {self.struct}.{names} of type {self.expected}"

    def __str__(self) -> str:
        return self.message


class Rewrite(NamedTuple):
    """A result of checking a scalar that tells the decoder to replace it with canonical text, as for a quantity."""

    text: str


Problems = list[tuple[str, "DecodeError | None"]]
Decoder = Callable[[Any], "Problems | None"]
Leaf = Callable[[Any, str], "DecodeError | Rewrite | None"]

_LIMITS = {"int32": 1 << 31, "int64": 1 << 63}
_DATE_LAYOUTS = frozenset({"date-time", "datetime", "micro-time"})


def build_decoder(schema: SchemaNode, *, in_place: bool) -> Decoder:
    """Build the function that checks a JSON value against ``schema`` as Go's JSON decoder would.

    With ``in_place`` it also normalizes the value; otherwise it only reports problems. Scalar fields and items are
    checked by the decoder of their parent.
    """
    if schema.preserves_unknown:
        return _opaque
    if schema.kind_of == "object":
        walk = _object_decoder(schema, in_place=in_place)
    elif schema.kind_of == "array":
        walk = _list_decoder(schema, in_place=in_place)
    else:
        return _leaf_decoder(schema)
    return walk


def _opaque(_value: Any) -> None:
    return None


def go_kind(value: Any) -> str:
    """Return Go's word for a JSON value of the wrong type."""
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, str):
        return "string"
    if isinstance(value, (int, float)):
        return "number"
    return "array" if isinstance(value, list) else "object"


def go_type(schema: SchemaNode | None) -> str:
    """Return the Go type behind a schema, as the decoder prints it."""
    if schema is None:
        return "interface {}"
    match schema.kind_of:
        case "boolean":
            return "bool"
        case "integer":
            return schema.format or "int64"
        case "number":
            return "float64"
        case "array":
            return f"[]{go_type(schema.items)}"
        case "string":
            return "[]uint8" if schema.format == "byte" else "string"
    if schema.additional is not None:
        return f"map[string]{go_type(schema.additional)}"
    return f"v1.{schema.type_name}" if schema.type_name else "struct"


class _Step(NamedTuple):
    """The precomputed plan for decoding one object field or list item.

    Values of the Python type ``plain`` need no check. Otherwise ``leaf`` checks a scalar, or ``child`` is the schema to
    recurse into.
    """

    plain: type | None
    leaf: Leaf | None
    child: SchemaNode | None


def _step(schema: SchemaNode) -> _Step:
    if schema.preserves_unknown:
        return _Step(None, _accept, None)
    if schema.kind_of in {"object", "array"}:
        return _Step(None, None, schema)
    leaf = _leaf(schema)
    plain = {"string": str, "boolean": bool}.get(schema.kind_of) if not schema.format else None
    return _Step(plain, leaf, None)


def _object_decoder(schema: SchemaNode, *, in_place: bool) -> Decoder:
    struct, expected = schema.type_name, go_type(schema)
    steps: dict[str, _Step] = {}
    plain: dict[str, type | None] = {}
    other = _step(schema.additional) if schema.additional is not None else None
    properties = schema.properties
    required = frozenset(schema.node.get("required") or ())

    def step_of(key: str) -> _Step | None:
        child = properties.get(key)
        if child is None:
            return other
        found = steps[key] = _step(child)
        plain[key] = found.plain
        return found

    def decode(value: Any) -> Problems | None:
        if type(value) is not dict:
            return None if value is None else [("", DecodeError("", expected, go_kind(value), struct))]
        problems: Problems = []
        dropped: list[str] = []
        for key, item in value.items():
            if plain.get(key) is type(item):
                continue
            step = steps.get(key) or step_of(key)
            if step is not None and step.plain is type(item):
                continue
            if step is None:
                problems.append((f".{key}", None))
                dropped.append(key)
            elif item is None:
                if key in properties:
                    dropped.append(key)
                elif in_place:
                    value[key] = _zero_value(schema.additional)
            elif step.child is not None:
                if not item and key in properties and key not in required and _is_empty(item, step.child):
                    dropped.append(key)
                else:
                    _descend(problems, f".{key}", step.child, item, struct, in_place=in_place)
            elif step.leaf is not None and (problem := step.leaf(item, struct)) is not None:
                _settle(problems, value, key, problem, in_place=in_place)
        if in_place:
            for key in dropped:
                del value[key]
        return problems

    return decode


def _zero_value(schema: SchemaNode | None) -> Any:
    """Return the Go zero value for a null in a list or map. Only raw JSON and times can be null."""
    if schema is None or schema.preserves_unknown or schema.format in _DATE_LAYOUTS:
        return None
    if schema.format == "quantity":
        return "0"
    zeros: JSONObject = {"object": {}, "array": [], "string": "", "boolean": False, "integer": 0, "number": 0}
    return 0 if schema.is_int_or_string else zeros.get(schema.kind_of)


def _is_empty(item: Any, child: SchemaNode) -> bool:
    """Whether an empty value is a list or map, which Go's ``omitempty`` drops.

    An empty struct is kept, because its presence is meaningful.
    """
    if child.kind_of == "array":
        return type(item) is list
    return type(item) is dict and child.additional is not None


def _settle(problems: Problems, value: JSONObject, key: str, problem: DecodeError | Rewrite, *, in_place: bool) -> None:
    """Handle the result ``problem`` of checking the scalar ``value[key]``.

    An error is appended to ``problems``. A Rewrite replaces the scalar with its canonical text, if ``in_place`` is set.
    """
    if not isinstance(problem, Rewrite):
        problems.append((f".{key}", problem))
    elif in_place:
        value[key] = problem.text


def _descend(problems: Problems, part: str, child: SchemaNode, item: Any, struct: str, *, in_place: bool) -> None:
    found = (child.decoder if in_place else child.type_finder)(item)
    if found:
        for path, problem in found:
            problems.append((part + path, _owned(problem, path, struct)))


def _owned(problem: DecodeError | None, path: str, struct: str) -> DecodeError | None:
    """Return the type error ``problem`` with the name of its enclosing Go ``struct`` set, unless it already has one.

    ``path`` leads from the struct's field to the bad item, and is empty if the field itself is wrong.
    """
    if problem is None or problem.detail or not struct:
        return problem
    if not path:
        return replace(problem, struct=struct)
    return problem if problem.struct else replace(problem, struct=struct, below_field=len(path))


def _list_decoder(schema: SchemaNode, *, in_place: bool) -> Decoder:
    items = schema.items
    expected = go_type(schema)
    step = _step(items) if items is not None else _Step(None, _accept, None)
    plain = step.plain

    def decode(value: Any) -> Problems | None:
        if type(value) is not list:
            return None if value is None else [("", DecodeError("", expected, go_kind(value), ""))]
        problems: Problems = []
        for position, item in enumerate(value):
            if type(item) is plain:
                continue
            if item is None:
                if in_place:
                    value[position] = _zero_value(items)
            elif step.child is not None:
                _descend(problems, f"[{position}]", step.child, item, "", in_place=in_place)
            elif step.leaf is not None and (problem := step.leaf(item, "")) is not None:
                if not isinstance(problem, Rewrite):
                    problems.append((f"[{position}]", problem))
                elif in_place:
                    value[position] = problem.text
        return problems

    return decode


def _leaf_decoder(schema: SchemaNode) -> Decoder:
    leaf = _leaf(schema)

    def decode(value: Any) -> Problems | None:
        problem = leaf(value, "")
        return None if problem is None or isinstance(problem, Rewrite) else [("", problem)]

    return decode


def _accept(_value: Any, _struct: str) -> None:
    return None


def _leaf(schema: SchemaNode) -> Leaf:
    if schema.is_int_or_string:
        return _int_or_string
    kind, form = schema.kind_of, schema.format
    if kind == "string" and form == "quantity":
        return _quantity
    if kind == "string" and form == "byte":
        return _bytes
    if kind == "string" and form in _DATE_LAYOUTS:
        return _time
    if kind == "integer":
        return _integer(form or "int64")
    accepted: tuple[type, ...] | None = {"string": (str,), "boolean": (bool,), "number": (int, float)}.get(kind)
    return _accept if accepted is None else _typed(accepted, go_type(schema))


def _typed(accepted: tuple[type, ...], expected: str) -> Leaf:
    def check(value: Any, struct: str) -> DecodeError | None:
        return None if type(value) in accepted else DecodeError("", expected, go_kind(value), struct)

    return check


def _integer(form: str) -> Leaf:
    limit = _LIMITS.get(form, 1 << 63)

    def check(value: Any, struct: str) -> DecodeError | None:
        if type(value) is int:
            if -limit <= value < limit:
                return None
            return DecodeError("", form, f"number {value}", struct)
        got = f"number {format_float(value)}" if type(value) is float else go_kind(value)
        return DecodeError("", form, got, struct)

    return check


def _int_or_string(value: Any, _struct: str) -> DecodeError | None:
    if type(value) is str or (type(value) is int and -(1 << 31) <= value < 1 << 31):
        return None
    got = f"number {value}" if type(value) in {int, float} else go_kind(value)
    return _decoded_apart("int32", got)


def _decoded_apart(expected: str, got: str) -> DecodeError:
    """Return the error for a type with its own Go unmarshaler, which names no enclosing struct."""
    return DecodeError("", expected, got, "", f"json: cannot unmarshal {got} into Go value of type {expected}")


def _quantity(value: Any, _struct: str) -> DecodeError | Rewrite | None:
    try:
        text = str(Quantity.parse(value))
    except QuantityError as error:
        return DecodeError("", "resource.Quantity", go_kind(value), "", str(error))
    return None if text == value else Rewrite(text)


def _bytes(value: Any, struct: str) -> DecodeError | Rewrite | None:
    if type(value) is not str:
        return DecodeError("", "[]uint8", go_kind(value), struct)
    # Go's decoder skips line breaks: people paste what "base64" prints.
    text = value.replace("\n", "").replace("\r", "") if "\n" in value or "\r" in value else value
    try:
        base64.b64decode(text, validate=True)
    except (binascii.Error, ValueError):
        return DecodeError("", "[]uint8", "string", struct, f"illegal base64 data at input byte {_bad_byte(value)}")
    return None if text is value else Rewrite(text)


def _bad_byte(text: str) -> int:
    """Find the first byte that cannot be base64; for wrong padding, where the text ends."""
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/\r\n"
    body = text.rstrip("=")
    found = next((position for position, char in enumerate(body) if char not in alphabet), None)
    return len(body.encode()) - len(body) % 4 if found is None else found


def _time(value: Any, _struct: str) -> DecodeError | None:
    if type(value) is not str:
        return _decoded_apart("string", go_kind(value))
    try:
        meta.parse_rfc3339(value)
    except ValueError:
        layout = "2006-01-02T15:04:05Z07:00"
        text = f'parsing time {quote(value)} as "{layout}": cannot parse {quote(value)} as "2006"'
        return DecodeError("", "v1.Time", "string", "", text)
    return None
