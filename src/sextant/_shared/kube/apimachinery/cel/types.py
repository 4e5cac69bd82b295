"""The CEL type system: types and their assignability."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final


@dataclass(frozen=True, slots=True)
class Type:
    """A CEL type with its type arguments: ``int``, ``list(string)``, ``map(string, dyn)``.

    ``fields`` are the declared fields of an object type; without them any field may be selected. A name that is a
    single capital letter is a type parameter of a function declaration.
    """

    name: str
    params: tuple[Type, ...] = ()
    fields: Mapping[str, Type] | None = field(default=None, compare=False)
    is_union: bool = field(default=False, compare=False)
    """Whether this is an int-or-string value, which only ``type`` and the conversions distinguish."""
    max_size: int = field(default=0, compare=False)
    """The schema's maximum length or item count; 0 if it has none."""
    is_unordered: bool = field(default=False, compare=False)
    """Whether this is a set or map list, whose order is ignored in comparisons."""

    def __str__(self) -> str:
        return f"{self.name}({', '.join(map(str, self.params))})" if self.params else self.name


DYN: Final = Type("dyn")
BOOL: Final = Type("bool")
INT: Final = Type("int")
UINT: Final = Type("uint")
DOUBLE: Final = Type("double")
STRING: Final = Type("string")
BYTES: Final = Type("bytes")
NULL: Final = Type("null_type")
DURATION: Final = Type("google.protobuf.Duration")
TIMESTAMP: Final = Type("google.protobuf.Timestamp")
TYPE: Final = Type("type")
_SHORT: Final = {"duration": DURATION, "timestamp": TIMESTAMP, "null": NULL}


def has_unordered_lists(held: Type) -> bool:
    return held.is_unordered or any(map(has_unordered_lists, (*held.params, *(held.fields or {}).values())))


def list_of(element: Type) -> Type:
    return Type("list", (element,))


def map_of(key: Type, value: Type) -> Type:
    return Type("map", (key, value))


def optional_of(value: Type) -> Type:
    return Type("optional_type", (value,))


def object_of(name: str, fields: Mapping[str, Type]) -> Type:
    return Type(name, (), fields)


def parse_type(text: str) -> Type:
    """Parse a type in a function declaration, such as ``list<A>``, ``optional<string>`` or ``duration``."""
    found, rest = _parse(text.strip())
    if rest:
        raise ValueError(f"{text!r} is no type: {rest!r} is left over")
    return found


def _parse(text: str) -> tuple[Type, str]:
    end = next((place for place, char in enumerate(text) if char in "<>,"), len(text))
    name, rest = text[:end].strip(), text[end:]
    if not rest.startswith("<"):
        return _SHORT.get(name, Type(name)), rest
    params: list[Type] = []
    while rest[:1] in "<,":
        param, rest = _parse(rest[1:])
        params.append(param)
    return Type("optional_type" if name == "optional" else name, tuple(params)), rest[1:]


type Bindings = dict[str, Type]


def fits(declared: Type, actual: Type, bindings: Bindings) -> bool:
    """Whether ``actual`` is assignable to ``declared``, recording type parameters in ``bindings``."""
    if declared.name == "dyn" or actual.name == "dyn":
        if _is_parameter(declared):
            bindings.setdefault(declared.name, DYN)
        return True
    if _is_parameter(declared):
        known = bindings.get(declared.name)
        if known is None or known.name == "dyn":
            bindings[declared.name] = actual
            return True
        return fits(known, actual, bindings)
    if declared.name != actual.name or len(declared.params) != len(actual.params):
        return actual.name == "null_type" and (declared.fields is not None or declared.name in _NULLABLE)
    return all(fits(one, other, bindings) for one, other in zip(declared.params, actual.params, strict=True))


_NULLABLE: Final = frozenset({DURATION.name, TIMESTAMP.name, "optional_type"})


def _is_parameter(declared: Type) -> bool:
    return len(declared.name) == 1


def bound(declared: Type, bindings: Bindings) -> Type:
    """Substitute the type parameters in ``declared`` from ``bindings``. Unbound ones become ``dyn``."""
    if _is_parameter(declared):
        return bindings.get(declared.name, DYN)
    if not declared.params:
        return declared
    return Type(declared.name, tuple(bound(param, bindings) for param in declared.params))


def common(types: Sequence[Type]) -> Type | None:
    """Return the common type of a list's elements, or None if their types are incompatible."""
    known = [cel_type for cel_type in types if cel_type.name != "dyn"]
    if not known:
        return DYN
    if any(not (fits(known[0], cel_type, {}) or fits(cel_type, known[0], {})) for cel_type in known):
        return None
    return known[0] if len(known) == len(types) else DYN
