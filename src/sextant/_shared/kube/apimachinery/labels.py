"""Label selectors: the text form of query parameters and the object form of specs."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.validation import label_value, qualified_name

_TOKEN = re.compile(r"\s*(==|!=|[=!(),<>]|[^\s=!(),<>]+)")
_BINARY = {"in": "in", "notin": "notin", "=": "=", "==": "==", "!=": "!=", ">": "gt", "<": "lt"}
_SYMBOLS = {"gt": ">", "lt": "<"}
_FROM_OBJECT = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!"}
_END = ""
_INT64 = re.compile(r"[+-]?[0-9]+")


class SelectorError(ValueError):
    """The text or object is not a label selector; the server answers 400."""


class Requirement(NamedTuple):
    """A selector requirement. ``operator`` is one of ``in notin = == != exists ! gt lt``; ``values`` are sorted."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        value = labels.get(self.key)
        match self.operator:
            case "=" | "==" | "in":
                return value is not None and value in self.values
            case "!=" | "notin":
                return value is None or value not in self.values
            case "exists":
                return value is not None
            case "!":
                return value is None
        left, right = _int64(value), _int64(self.values[0])
        if left is None or right is None:
            return False
        return left > right if self.operator == "gt" else left < right

    def __str__(self) -> str:
        match self.operator:
            case "exists":
                return self.key
            case "!":
                return f"!{self.key}"
            case "in" | "notin":
                return f"{self.key} {self.operator} ({','.join(self.values)})"
        return f"{self.key}{_SYMBOLS.get(self.operator, self.operator)}{self.values[0]}"


@dataclass(frozen=True, slots=True)
class Selector:
    """A label selector. All requirements must hold, so an empty one matches everything; ``nothing`` matches none."""

    requirements: tuple[Requirement, ...] = ()
    nothing: bool = False

    @property
    def empty(self) -> bool:
        """Whether every object matches."""
        return not self.requirements and not self.nothing

    def matches(self, labels: Mapping[str, str]) -> bool:
        if self.nothing:
            return False
        return all(requirement.matches(labels) for requirement in self.requirements)

    def __str__(self) -> str:
        return ",".join(str(requirement) for requirement in self.requirements)


EVERYTHING = Selector()
NOTHING = Selector(nothing=True)


def parse_selector(text: str) -> Selector:
    """Parse a label selector such as ``a=b,c!=d,e in (f,g),h notin (i),j,!k,l>3``, sorting requirements by key."""
    tokens = _tokenize(text)
    requirements: list[Requirement] = []
    position = 0
    while tokens[position] != _END:
        if tokens[position] in _SPECIAL_STARTS:
            raise SelectorError(f"found '{tokens[position]}', expected: !, identifier, or 'end of string'")
        requirement, position = _parse_requirement(tokens, position)
        requirements.append(requirement)
        position = _after_requirement(tokens, position)
    return Selector(tuple(sorted(requirements, key=_key_of)))


def selector_from_set(labels: Mapping[str, str]) -> Selector:
    """Return a selector that requires each of the given labels. The values are not validated."""
    return Selector(tuple(Requirement(key, "=", (labels[key],)) for key in sorted(labels)))


def selector_from_label_selector(obj: JSONObject | None) -> Selector:
    """Convert a ``LabelSelector`` object to a Selector. None matches nothing; an empty one matches everything."""
    if obj is None:
        return NOTHING
    found = [_requirement(key, "=", [value]) for key, value in (obj.get("matchLabels") or {}).items()]
    for expression in obj.get("matchExpressions") or []:
        operator = expression.get("operator", "")
        if operator not in _FROM_OBJECT:
            raise SelectorError(f"{quote(operator)} is not a valid label selector operator")
        found.append(_requirement(expression.get("key", ""), _FROM_OBJECT[operator], expression.get("values") or []))
    return Selector(tuple(sorted(found, key=_key_of)))


def _key_of(requirement: Requirement) -> str:
    return requirement.key


def _int64(text: str | None) -> int | None:
    if text is None or len(text) > 20 or not _INT64.fullmatch(text):
        return None
    value = int(text)
    return value if -(1 << 63) <= value < 1 << 63 else None


_SPECIAL_STARTS = frozenset({"=", "==", "!=", "(", ")", ",", "<", ">"})
_SPECIAL = _SPECIAL_STARTS | {"!", _END}


def _tokenize(text: str) -> list[str]:
    return [*_TOKEN.findall(text), _END]


def _parse_requirement(tokens: list[str], position: int) -> tuple[Requirement, int]:
    try:
        return _requirement_at(tokens, position)
    except SelectorError as error:
        raise SelectorError(f"unable to parse requirement: {error}") from None


def _requirement_at(tokens: list[str], position: int) -> tuple[Requirement, int]:
    negated = tokens[position] == "!"
    position += negated
    key = tokens[position]
    if key in _SPECIAL:
        raise SelectorError(f"found '{key}', expected: identifier")
    _check_key(key, "<nil>")
    position += 1
    if negated or tokens[position] in {_END, ","}:
        return _requirement(key, "!" if negated else "exists", []), position
    operator = _BINARY.get(tokens[position])
    if operator is None:
        raise SelectorError(f"found '{tokens[position]}', expected: in, notin, =, ==, !=, gt, lt")
    parse = _parse_set if operator in {"in", "notin"} else _parse_exact
    values, position = parse(tokens, position + 1)
    return _requirement(key, operator, values), position


def _after_requirement(tokens: list[str], position: int) -> int:
    if tokens[position] == _END:
        return position
    if tokens[position] != ",":
        raise SelectorError(f"found '{tokens[position]}', expected: ',' or 'end of string'")
    following = tokens[position + 1]
    if following in _SPECIAL and following != "!":
        raise SelectorError(f"found '{following}', expected: identifier after ','")
    return position + 1


def _parse_exact(tokens: list[str], position: int) -> tuple[list[str], int]:
    token = tokens[position]
    if token in {_END, ","}:
        return [""], position
    if token in _SPECIAL:
        raise SelectorError(f"found '{token}', expected: identifier")
    return [token], position + 1


def _parse_set(tokens: list[str], position: int) -> tuple[list[str], int]:
    if tokens[position] != "(":
        raise SelectorError(f"found '{tokens[position]}' expected: '('")
    values, pending = [], True
    for offset, token in enumerate(tokens[position + 1 :], position + 1):
        if token in {",", ")"}:
            if pending:
                values.append("")
            if token == ")":  # noqa: S105 - a lexer token
                return values, offset + 1
            pending = True
        elif token in _SPECIAL or not pending:
            raise SelectorError(f"found '{token}', expected: ',' or ')'")
        else:
            values.append(token)
            pending = False
    raise SelectorError("found '', expected: ',' or ')'")


def _check_key(key: str, place: str) -> None:
    problems = qualified_name(key)
    if problems:
        raise SelectorError(str(field.invalid(place, key, "; ".join(problems))))


def _requirement(key: str, operator: str, values: Iterable[str]) -> Requirement:
    """Build a selector requirement, validating it as upstream's NewRequirement does."""
    found = tuple(sorted(set(values)))
    _check_key(key, "key")
    if operator in {"in", "notin"} and not found:
        raise SelectorError(str(field.invalid("values", [], "for 'in', 'notin' operators, values set can't be empty")))
    if operator in {"exists", "!"} and found:
        detail = "values set must be empty for exists and does not exist"
        raise SelectorError(str(field.invalid("values", list(found), detail)))
    if operator in {"gt", "lt"} and _int64(found[0]) is None:
        detail = "for 'Gt', 'Lt' operators, the value must be an integer"
        raise SelectorError(str(field.invalid("values[0]", found[0], detail)))
    for position, value in enumerate(found):
        problems = label_value(value)
        if problems:
            raise SelectorError(str(field.invalid(f"values[{position}][{key}]", value, "; ".join(problems))))
    return Requirement(key, operator, found)
