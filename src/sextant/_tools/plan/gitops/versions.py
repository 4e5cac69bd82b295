"""Semantic version ranges as Helm, Flux and Argo CD read them. Upstream counterpart: Masterminds/semver."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

_PART = r"([0-9]{1,19}|[xX*])"
_VERSION = re.compile(rf"v?{_PART}(?:\.{_PART})?(?:\.{_PART})?(?:-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]+)?")
_TERM = re.compile(r"[\s,]*(!=|>=|=>|<=|=<|~>|[=><~^]?)\s*([^\s,]+)")
_SPAN = re.compile(r"(\S+)\s+-\s+(\S+)")
_MAX_LENGTH = 256


@dataclass(frozen=True, slots=True)
class _Version:
    """A semantic version, which may be partial.

    ``given`` holds the numbers up to the first that is left out or is a wildcard.
    """

    given: tuple[int, ...]
    prerelease: str
    has_wildcard: bool

    @property
    def numbers(self) -> tuple[int, ...]:
        return (*self.given, 0, 0, 0)[:3]

    @property
    def precedence(self) -> tuple[tuple[int, ...], bool, list[tuple[str, int]]]:
        identifiers = [("", int(part)) if part.isdigit() else (part, 0) for part in self.prerelease.split(".")]
        return self.numbers, not self.prerelease, identifiers


def is_range(text: str) -> bool:
    """Whether a revision is a range, and neither a version nor any other name."""
    version = _parse(text)
    return version.has_wildcard if version else bool(_alternatives(text))


def highest(names: Iterable[str], wanted: str) -> str | None:
    """Return the name that equals ``wanted``, or else the highest in that range. An empty range allows any release."""
    versions = {name: _parse(name) for name in names}
    if wanted in versions:
        return wanted
    alternatives = _alternatives(wanted or "*")
    allowed = [
        (version.precedence, name)
        for name, version in versions.items()
        if version and not version.has_wildcard and any(_allows(terms, version) for terms in alternatives)
    ]
    return max(allowed)[1] if allowed else None


def _parse(text: str) -> _Version | None:
    match = _VERSION.fullmatch(text) if len(text) <= _MAX_LENGTH else None
    if not match:
        return None
    parts = [part for part in match.groups()[:3] if part]
    count = next((index for index, part in enumerate(parts) if not part.isdigit()), len(parts))
    return _Version(tuple(map(int, parts[:count])), match[4] or "", count < len(parts))


def _alternatives(text: str) -> list[list[tuple[str, _Version]]]:
    """Return the operators and bounds of each part between ``||``, or nothing if the range is malformed."""
    if len(text) > _MAX_LENGTH:
        return []
    alternatives = []
    for part in _SPAN.sub(r">=\1 <=\2", text).split("||"):
        written = _TERM.findall(part)
        terms = [(operator, bound) for operator, name in written if (bound := _parse(name))]
        if not terms or len(terms) < len(written):
            return []
        alternatives.append(terms)
    return alternatives


def _allows(terms: list[tuple[str, _Version]], version: _Version) -> bool:
    if version.prerelease and not any(bound.prerelease for _, bound in terms):
        return False
    return all(_holds(operator, bound, version) for operator, bound in terms)


def _holds(operator: str, bound: _Version, version: _Version) -> bool:
    def shares(count: int) -> bool:
        prefix = bound.given[:count]
        return version.numbers[: len(prefix)] == prefix

    is_below = version.precedence < bound.precedence
    is_equal = version.precedence == bound.precedence if len(bound.given) == 3 else shares(3) and not is_below
    if operator == "^":
        first_nonzero = next((index for index, number in enumerate(bound.given) if number), 2)
        return not is_below and shares(first_nonzero + 1)
    if operator.startswith("~"):
        return not is_below and (shares(2) or bound.given == (0, 0, 0))
    if operator == "!=":
        return not is_equal
    relation = "=" if is_equal else "<" if is_below else ">"
    return relation in (operator or "=")
