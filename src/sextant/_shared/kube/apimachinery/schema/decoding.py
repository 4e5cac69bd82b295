"""Decodes built-in kinds as Go's JSON decoder would: the same type errors and normalization.

One walk finds unknown fields and values of a wrong type and, in place, removes nulls and unknown fields and rewrites
quantities, times and bytes. Walkers return ``(path, problem)`` pairs relative to their own value; a ``None`` problem is
an unknown field.
"""

import base64
import binascii
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from mypy_extensions import mypyc_attr

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.field import format_float
from sextant._shared.kube.apimachinery.quantity import Quantity, QuantityError
from sextant._shared.kube.apimachinery.schema.navigation import SchemaNode
from sextant._shared.kube.apimachinery.spellings import canonical_time
from sextant._shared.kube.apimachinery.steps import count_step


@mypyc_attr(native_class=False)
@dataclass(frozen=True)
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

    def at(self, path: str) -> DecodeError:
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


type Problems = list[tuple[str, "DecodeError | None"]]
type Decoder = Callable[[Any], "Problems | None"]
type Leaf = Callable[[Any, str], "DecodeError | Rewrite | None"]

_DEEPEST: Final = 400  # compiled code has no recursion limit; only the schema of a CRD is recursive
_LARGEST_BYTE: Final = 255
_WITHOUT_DIGITS: Final = re.compile(r"[+-]?\.?(?:[numkMGTPE]|[KMGT]i)?")  # Go reads such a quantity as zero
_LIMITS = {"int32": 1 << 31, "int64": 1 << 63}
_DATE_LAYOUTS = frozenset({"date-time", "datetime", "micro-time"})
_CRD_SCHEMA: Final = "#/components/schemas/io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps"
_CRD_SCHEMA_UNIONS: Final = ("JSONSchemaPropsOrArray", "JSONSchemaPropsOrBool")


def build_decoder(schema: SchemaNode, *, in_place: bool) -> Decoder:
    """Build the function that checks a JSON value against ``schema`` as Go's JSON decoder would.

    With ``in_place`` it also normalizes the value; otherwise it only reports problems. Scalar fields and items are
    checked by the decoder of their parent.
    """
    if schema.preserves_unknown:
        return _opaque
    if schema.kind_of in {"object", "array"}:
        return _Walker(schema, in_place=in_place)
    return _leaf_decoder(schema)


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


class _Step:
    """The precomputed plan for decoding one object field or list item.

    Values of the Python type ``plain`` need no check, and an empty one of the type ``omitted`` is dropped. Otherwise
    ``child`` walks an object or list, or ``leaf`` checks a scalar.
    """

    def __init__(self, schema: SchemaNode | None, *, in_place: bool, is_optional: bool = False) -> None:
        self.plain: object = None
        self.omitted: object = None
        self.leaf: Leaf = _accept
        self.child: _Walker | None = None
        if schema is not None and schema.type_name in _CRD_SCHEMA_UNIONS:
            self.child = _SchemaUnionWalker(schema, in_place=in_place)
            return
        if schema is None or schema.preserves_unknown:
            return
        if schema.kind_of in {"object", "array"}:
            child = schema.decoder if in_place else schema.type_finder
            assert isinstance(child, _Walker)
            self.child = child
            self.omitted = _omitted_type(schema) if is_optional else None
        else:
            self.leaf = _leaf(schema)
            self.plain = None if schema.format else {"string": str, "boolean": bool}.get(schema.kind_of)


class _Walker:
    """The decoder of an object or list. It plans the step for each field when it first meets it."""

    def __init__(self, schema: SchemaNode, *, in_place: bool) -> None:
        self._schema = schema
        self._in_place = in_place
        self._is_list = schema.kind_of == "array"
        self._struct = "" if self._is_list else schema.type_name
        self._steps: dict[object, _Step] = {}
        self._element: _Step | None = None

    def __call__(self, value: Any) -> Problems | None:
        return self.decode(value, 0)

    def decode(self, value: Any, depth: int) -> Problems | None:
        if depth > _DEEPEST:
            raise RecursionError
        if self._is_list:
            if isinstance(value, list):
                return self._decode_items(value, depth)
        elif isinstance(value, dict):
            return self._decode_fields(value, depth)
        return None if value is None else [("", DecodeError("", go_type(self._schema), go_kind(value), self._struct))]

    def _decode_fields(self, value: dict[Any, Any], depth: int) -> Problems:
        problems: Problems = []
        dropped: list[object] = []
        for key, item in value.items():
            count_step()
            step = self._steps.get(key) or self._field_step(key)
            if step is None:
                problems.append((f".{key}", None))
                dropped.append(key)
            elif step.plain is type(item):
                continue
            elif item is None:
                if step is not self._element:
                    dropped.append(key)
                elif self._in_place:
                    value[key] = _zero_value(self._schema.additional)
            elif step.omitted is type(item) and not item:
                dropped.append(key)
            elif step.child is not None:
                if found := step.child.decode(item, depth + 1):
                    problems += _below(f".{key}", found, self._struct)
            elif (problem := step.leaf(item, self._struct)) is not None:
                if isinstance(problem, DecodeError):
                    problems.append((f".{key}", problem))
                elif self._in_place:
                    value[key] = problem.text
        if self._in_place:
            for key in dropped:
                del value[key]
        return problems

    def _decode_items(self, value: list[Any], depth: int) -> Problems:
        problems: Problems = []
        step = self._element_step()
        for position, item in enumerate(value):
            count_step()
            if step.plain is type(item):
                continue
            if item is None:
                if self._in_place:
                    value[position] = _zero_value(self._schema.items)
            elif step.child is not None:
                if found := step.child.decode(item, depth + 1):
                    problems += _below(f"[{position}]", found, "")
            elif (problem := step.leaf(item, "")) is not None:
                if isinstance(problem, DecodeError):
                    problems.append((f"[{position}]", problem))
                elif self._in_place:
                    value[position] = problem.text
        return problems

    def _field_step(self, key: Any) -> _Step | None:
        child = self._schema.properties.get(key)
        if child is None:
            return None if self._schema.additional is None else self._element_step()
        is_optional = key not in (self._schema.node.get("required") or ()) and key not in self._schema.null_fields
        step = self._steps[key] = _Step(child, in_place=self._in_place, is_optional=is_optional)
        return step

    def _element_step(self) -> _Step:
        """Return the step for a list's items or a map's values."""
        if self._element is None:
            schema = self._schema.items if self._is_list else self._schema.additional
            self._element = _Step(schema, in_place=self._in_place)
        return self._element


class _SchemaUnionWalker(_Walker):
    """The decoder of ``items`` and ``additionalProperties`` in a CRD's schema, which may hold another schema.

    Go decodes that one apart, and drops its unknown fields without reporting them, even under strict validation.
    Normalizing reports no type errors either: stored CRDs may have some, so admission looks for new ones.
    """

    def decode(self, value: Any, depth: int) -> Problems | None:
        if not isinstance(value, dict):
            return None
        walker = self._element_step().child
        assert walker is not None
        problems = walker.decode(value, depth)
        if self._in_place or not problems:
            return None
        return [(path, problem) for path, problem in problems if problem is not None]

    def _element_step(self) -> _Step:
        if self._element is None:
            self._element = _Step(self._schema.derived({"$ref": _CRD_SCHEMA}), in_place=self._in_place)
        return self._element


def _zero_value(schema: SchemaNode | None) -> Any:
    """Return the Go zero value for a null in a list or map. Only raw JSON and times can be null."""
    if schema is None or schema.preserves_unknown or schema.format in _DATE_LAYOUTS:
        return None
    if schema.format == "quantity":
        return "0"
    zeros: JSONObject = {"object": {}, "array": [], "string": "", "boolean": False, "integer": 0, "number": 0}
    return 0 if schema.is_int_or_string else zeros.get(schema.kind_of)


def _omitted_type(schema: SchemaNode) -> object:
    """Return the Python type of a list or map, whose empty value Go's ``omitempty`` drops.

    An empty struct is kept, because its presence is meaningful.
    """
    if schema.kind_of == "array":
        return list
    return None if schema.additional is None else dict


def _below(part: str, problems: Problems, struct: str) -> Problems:
    """Return the problems of a field or item as those of its parent."""
    return [(part + path, _owned(problem, path, struct)) for path, problem in problems]


def _owned(problem: DecodeError | None, path: str, struct: str) -> DecodeError | None:
    """Return the type error ``problem`` with the name of its enclosing Go ``struct`` set, unless it already has one.

    ``path`` leads from the struct's field to the bad item, and is empty if the field itself is wrong.
    """
    if problem is None or problem.detail or not struct:
        return problem
    if not path:
        return replace(problem, struct=struct)
    return problem if problem.struct else replace(problem, struct=struct, below_field=len(path))


def _leaf_decoder(schema: SchemaNode) -> Decoder:
    leaf = _leaf(schema)

    def decode(value: Any) -> Problems | None:
        problem = leaf(value, "")
        return [("", problem)] if isinstance(problem, DecodeError) else None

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
        return _time(is_micro=schema.type_name == "MicroTime")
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
    amount = value.strip(" ") if type(value) is str else value
    try:
        text = str(Quantity.parse(amount))
    except QuantityError as error:
        if type(amount) is str and amount and _WITHOUT_DIGITS.fullmatch(amount):
            return Rewrite("0")
        return DecodeError("", "resource.Quantity", go_kind(value), "", str(error))
    return None if text == value else Rewrite(text)


def _bytes(value: Any, struct: str) -> DecodeError | Rewrite | None:
    if type(value) is list and all(map(_is_byte, value)):
        return Rewrite(base64.b64encode(bytes([item or 0 for item in value])).decode())
    if type(value) is not str:
        return DecodeError("", "[]uint8", go_kind(value), struct)
    # Go's decoder skips line breaks: people paste what "base64" prints.
    text = value.replace("\n", "").replace("\r", "") if "\n" in value or "\r" in value else value
    try:
        data = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        return DecodeError("", "[]uint8", "string", struct, f"illegal base64 data at input byte {_bad_byte(value)}")
    if rest := len(data) % 3:
        ending = base64.b64encode(data[-rest:]).decode()
        if not text.endswith(ending):  # the unused bits of the last character are set
            text = base64.b64encode(data).decode()
    return None if text is value else Rewrite(text)


def _is_byte(item: Any) -> bool:
    return item is None or (type(item) is int and 0 <= item <= _LARGEST_BYTE)


def _bad_byte(text: str) -> int:
    """Find the first byte that cannot be base64; for wrong padding, where the text ends."""
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/\r\n"
    body = text.rstrip("=")
    found = next((position for position, char in enumerate(body) if char not in alphabet), None)
    return len(body.encode()) - len(body) % 4 if found is None else found


def _time(*, is_micro: bool) -> Leaf:
    def check(value: Any, _struct: str) -> DecodeError | Rewrite | None:
        if type(value) is not str:
            return _decoded_apart("string", go_kind(value))
        try:
            text = canonical_time(value, is_micro=is_micro)
        except ValueError:
            layout = "2006-01-02T15:04:05Z07:00"
            detail = f'parsing time {quote(value)} as "{layout}": cannot parse {quote(value)} as "2006"'
            return DecodeError("", "v1.Time", "string", "", detail)
        except OverflowError:
            # Upstream stores a later one, and then serves JSON that its own clients cannot parse.
            detail = f"parsing time {quote(value)}: year outside of range [1,9999] in UTC"
            return DecodeError("", "v1.Time", "string", "", detail)
        return None if text == value else Rewrite(text)

    return check
