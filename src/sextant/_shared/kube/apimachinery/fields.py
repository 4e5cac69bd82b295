"""Field selectors: ``metadata.name=x,status.phase!=Running``."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

_OPERATORS = ("!=", "==", "=")
_SPECIAL = "\\,="


class FieldSelectorError(ValueError):
    """The text is not a field selector; the server answers 400."""


class FieldRequirement(NamedTuple):
    field: str
    operator: str  # "=" or "!="
    value: str

    def matches(self, values: Mapping[str, str]) -> bool:
        return (values.get(self.field, "") == self.value) == (self.operator == "=")

    def __str__(self) -> str:
        return f"{self.field}{self.operator}{escape_value(self.value)}"


@dataclass(frozen=True, slots=True)
class FieldSelector:
    """A field selector. All requirements must hold; a missing field counts as the empty string."""

    requirements: tuple[FieldRequirement, ...] = ()

    @property
    def empty(self) -> bool:
        return not self.requirements

    def keys(self) -> frozenset[str]:
        return frozenset(requirement.field for requirement in self.requirements)

    def matches(self, values: Mapping[str, str]) -> bool:
        return all(requirement.matches(values) for requirement in self.requirements)

    def exact(self, field: str) -> str | None:
        """Return the value that ``field`` must have, when the selector fixes one."""
        return next((r.value for r in self.requirements if r.field == field and r.operator == "="), None)

    def __str__(self) -> str:
        return ",".join(str(requirement) for requirement in self.requirements)


EVERYTHING = FieldSelector()


def parse_field_selector(text: str) -> FieldSelector:
    return FieldSelector(tuple(_parse_term(term, text) for term in sorted(_split_terms(text)) if term))


def escape_value(value: str) -> str:
    return "".join(f"\\{char}" if char in _SPECIAL else char for char in value)


def _split_terms(text: str) -> list[str]:
    terms, start, escaped = [], 0, False
    for position, char in enumerate(text):
        if escaped:
            escaped = False
        elif char == "\\":
            escaped = True
        elif char == ",":
            terms.append(text[start:position])
            start = position + 1
    return [*terms, text[start:]]


def _parse_term(term: str, whole: str) -> FieldRequirement:
    for position in range(len(term)):
        for operator in _OPERATORS:
            if term.startswith(operator, position):
                value = _unescape(term[position + len(operator) :])
                return FieldRequirement(term[:position], "!=" if operator == "!=" else "=", value)
    raise FieldSelectorError(f"invalid selector: '{whole}'; can't understand '{term}'")


def _unescape(text: str) -> str:
    out, escaped = [], False
    for char in text:
        if escaped and char not in _SPECIAL:
            raise FieldSelectorError(f"invalid field selector: invalid escape sequence: \\{char}")
        if not escaped and char in ",=":
            raise FieldSelectorError(f"invalid field selector: unescaped character in value: {ord(char)}")
        escaped = not escaped and char == "\\"
        if not escaped:
            out.append(char)
    if escaped:
        raise FieldSelectorError("invalid field selector: invalid escape sequence: \\")
    return "".join(out)
