"""Declarative validation: combinators that build the rule of a struct from the rules of its fields.

A rule is called only for a value that is present. Zero values have been dropped where Go drops them (see
`kinds.zerovalues`), so "present" means what a nil or length check means upstream.
"""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, validation
from sextant._shared.kube.apimachinery.field import FieldError, Path

type Rule = Callable[[Any, Path], Iterable[FieldError]]


@dataclass(frozen=True, slots=True)
class Required:
    """Marks a field of a struct that must be neither absent nor empty; ``rule`` checks its value."""

    rule: Rule | None = None
    detail: str = ""


REQUIRED = Required()


class _UntrackedPath(Path):
    """A path that does not grow, for finding out cheaply whether there are errors at all."""

    __slots__ = ()

    def child(self, *_names: str) -> Path:
        return self

    def index(self, _position: int) -> Path:
        return self

    def key(self, _key: str) -> Path:
        return self


_UNTRACKED = _UntrackedPath()


def with_lazy_paths[T](check: Callable[[Path], list[T]], path: Path) -> list[T]:
    """Run ``check`` without building field paths, and again with them only if it finds errors."""
    return check(path) if check(_UNTRACKED) else []


def struct(*whole: Rule, **fields: Rule | Required) -> Callable[[JSONObject, Path], list[FieldError]]:
    """Build the rule of a struct from the rules of its ``fields`` and those that see the ``whole`` of it."""
    rows = [
        (name, rule.rule, rule) if isinstance(rule, Required) else (name, rule, None) for name, rule in fields.items()
    ]

    def check(value: JSONObject, path: Path) -> list[FieldError]:
        errors: list[FieldError] = []
        for name, rule, required in rows:
            if name not in value and required is None:
                continue
            item = value.get(name)
            if required is not None and not item and item in (None, "", []):
                errors.append(field.required(path.child(name), required.detail))
            elif rule is not None and item is not None:
                errors += rule(item, path if path is _UNTRACKED else path.child(name))
        for rule in whole:
            errors += rule(value, path)
        return errors

    return check


def each(
    rule: Rule | None = None, *, at_most: int | None = None, unique: Callable[[Any], Hashable] | None = None
) -> Rule:
    """Build the rule of a list. ``unique`` returns the key by which its items must differ."""

    def check(items: list[Any], path: Path) -> list[FieldError]:
        if at_most is not None and len(items) > at_most:
            return [field.too_many(path, len(items), at_most)]
        errors: list[FieldError] = []
        seen = set()
        for position, item in enumerate(items):
            if rule is not None:
                errors += rule(item, path.index(position))
            if unique is not None:
                if (key := unique(item)) in seen:
                    errors.append(field.duplicate(path.index(position), key))
                seen.add(key)
        return errors

    return check


def each_unindexed(rule: Rule) -> Rule:
    """Build the rule of a list whose items' errors upstream reports without the index."""
    return lambda items, path: [error for item in items for error in rule(item, path)]


def all_of(*rules: Rule) -> Rule:
    return lambda value, path: [error for rule in rules for error in rule(value, path)]


def unique_by(name: str) -> Rule:
    """Build the rule that the structs in a list differ in the field ``name``, where they set it."""

    def check(items: list[JSONObject], path: Path) -> Iterable[FieldError]:
        seen = set()
        for position, item in enumerate(items):
            if (key := item.get(name)) in seen and key is not None:
                yield field.duplicate(path.index(position).child(name), key)
            seen.add(key)

    return check


def text(problems_of: Callable[[Any], list[str]]) -> Rule:
    """Build a rule from a function that returns what is wrong with a value."""

    def check(value: Any, path: Path) -> list[FieldError]:
        problems = problems_of(value)
        return [field.invalid(path, value, problem) for problem in problems] if problems else []

    return check


def holds(test: Callable[[Any], object], detail: str) -> Rule:
    return lambda value, path: [] if test(value) else [field.invalid(path, value, detail)]


def enum(*allowed: str) -> Rule:
    return lambda value, path: [] if value in allowed else [field.not_supported(path, value, allowed)]


def between(low: int, high: int, detail: str = "") -> Rule:
    return holds(lambda value: low <= value <= high, detail or f"must be between {low} and {high}, inclusive")


def max_bytes(limit: int) -> Rule:
    return lambda value, path: [field.too_long(path, "", limit)] if len(value.encode()) > limit else []


def forbidden(detail: str) -> Rule:
    return lambda _value, path: [field.forbidden(path, detail)]


def present(obj: JSONObject, names: Iterable[str]) -> list[str]:
    """Return those of the members of a union that are set."""
    return [name for name in names if name in obj and obj[name] is not None]


LABEL = text(validation.dns1123_label)
SUBDOMAIN = text(validation.dns1123_subdomain)
QUALIFIED_NAME = text(validation.qualified_name)
LABEL_VALUE = text(validation.label_value)
PATH_SEGMENT = text(validation.path_segment)
PORT = text(validation.port_number)
NOT_NEGATIVE = holds(lambda value: value >= 0, "must be greater than or equal to 0")
POSITIVE = holds(lambda value: value > 0, "must be greater than zero")
UNIX_ID = between(0, 2**31 - 1)
