"""Regular expressions with the syntax and meaning of Go's ``regexp``, which is RE2's, in time linear in the text."""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any, Final

import re2

from sextant.foundation.errors import SextantError

MAX_PROGRAM_BYTES: Final = 8 << 20


class PatternError(SextantError, ValueError):
    """The pattern is not one that RE2 accepts; ``str()`` is RE2's reason with the pattern."""


class Regex:
    """A compiled pattern. ``dot_takes_newline`` is Go's ``(?s)``."""

    __slots__ = ("_compiled", "pattern")

    def __init__(self, pattern: str, *, dot_takes_newline: bool = False) -> None:
        self.pattern = pattern
        self._compiled = _compile(pattern, dot_takes_newline)

    @property
    def group_names(self) -> tuple[str | None, ...]:
        """The names of the capture groups in order; None for unnamed groups."""
        names = {number: name for name, number in self._compiled.groupindex.items()}
        return tuple(names.get(number) for number in range(1, self._compiled.groups + 1))

    def fullmatch(self, text: str) -> bool:
        return self._compiled.fullmatch(text) is not None

    def search(self, text: str) -> bool:
        return self._compiled.search(text) is not None

    def groups(self, text: str) -> tuple[str | None, ...] | None:
        """Match the whole text and return it followed by the capture groups; None if it does not match."""
        match = self._compiled.fullmatch(text)
        return None if match is None else (match.group(0), *match.groups())

    def named_groups(self, text: str) -> dict[str, str | None] | None:
        """Return the named groups of the first match anywhere in the text; None without a match."""
        match = self._compiled.search(text)
        return None if match is None else dict(match.groupdict())

    def find_all(self, text: str) -> Iterator[str]:
        """Yield all matches, like Go's ``FindAllString``: an empty match adjacent to the previous match is skipped."""
        end = -1
        for match in self._compiled.finditer(text):
            if match.start() == match.end() == end:
                continue
            end = match.end()
            yield match.group(0)

    def spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield the start and end of each non-empty match."""
        return (match.span() for match in self._compiled.finditer(text) if match.start() < match.end())

    def expand(self, text: str, template: str) -> str | None:
        """Expand ``$1`` and ``$name`` in ``template`` from a full match, like Go's ``Expand``; None without a match."""
        match = self._compiled.fullmatch(text)
        return None if match is None else self._fill(match, template)

    def replace_all(self, text: str, template: str, change: Callable[[str], str] = str) -> str:
        """Replace every match by the expanded ``template``, like Go's ``ReplaceAllString``.

        ``change`` is applied to each replacement.
        """
        return self._replaced(text, lambda match: change(self._fill(match, template)))

    def replace_each(self, text: str, change: Callable[[str], str]) -> str:
        """Replace every match by ``change(match)``, like Go's ``ReplaceAllStringFunc``."""
        return self._replaced(text, lambda match: change(match.group(0)))

    def _replaced(self, text: str, fill: Callable[[Any], str]) -> str:
        pieces: list[str] = []
        end = 0
        for match in self._compiled.finditer(text):
            if pieces and match.start() == match.end() == end:
                continue  # Go: an empty match counts only apart from the one before it
            pieces += (text[end : match.start()], fill(match))
            end = match.end()
        return "".join((*pieces, text[end:]))

    def expansions(self, text: str, template: str) -> Iterator[tuple[str, str]]:
        """Yield each match in the text, paired with ``template`` expanded from that match's groups."""
        return ((match.group(0), self._fill(match, template)) for match in self._compiled.finditer(text))

    def _fill(self, match: Any, template: str) -> str:
        groups = match.groups()
        names = self._compiled.groupindex
        pieces = [
            literal
            if name is None
            else _group(match, names.get(name, int(name) if name.isdecimal() else -1), len(groups))
            for literal, name in _parts(template)
        ]
        return "".join(pieces)


def _group(match: Any, number: int, count: int) -> str:
    return (match.group(number) or "") if 0 <= number <= count else ""


@lru_cache(maxsize=4096)
def _compile(pattern: str, dot_takes_newline: bool) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.dot_nl = dot_takes_newline
    options.max_mem = MAX_PROGRAM_BYTES
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0] if error.args else ""
        text = reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)
        raise PatternError(f"error parsing regexp {pattern!r}: {text}") from error


@lru_cache(maxsize=1024)
def _parts(template: str) -> tuple[tuple[str, str | None], ...]:
    """Split a template of Go's ``Expand`` into literals and group names: ``$1``, ``$name``, ``${name}``, ``$$``."""
    parts: list[tuple[str, str | None]] = []
    rest = template
    while rest:
        literal, dollar, rest = rest.partition("$")
        parts.append((literal, None))
        if not dollar:
            break
        if rest.startswith("$"):
            parts.append(("$", None))
            rest = rest[1:]
            continue
        name, length = _name_at(rest)
        parts.append(("", name) if name else ("$", None))
        rest = rest[length:]
    return tuple(parts)


def _name_at(rest: str) -> tuple[str, int]:
    """Parse the group name after a ``$``; return it and its length with braces, or ``("", 0)`` if there is none."""
    is_braced = rest.startswith("{")
    body = rest[1:] if is_braced else rest
    name = body[: next((i for i, char in enumerate(body) if not (char.isalnum() or char == "_")), len(body))]
    if is_braced and (not name or not body[len(name) :].startswith("}")):
        return "", 0
    return name, len(name) + 2 * is_braced
