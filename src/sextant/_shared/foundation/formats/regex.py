"""Regular expressions with the syntax and meaning of Go's ``regexp``, which is RE2's, in time linear in the text.

RE2's binding is called directly, as its ``re``-like wrapper takes several times as long as the matching. The patterns
that ``regex_linear`` can translate are searched for with ``re``.
"""

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any, Final

from mypy_extensions import mypyc_attr
from re2 import _re2

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.regex_linear import translate

MAX_PROGRAM_BYTES: Final = 8 << 20
_ANYWHERE: Final = _re2.RE2.Anchor.UNANCHORED
_WHOLE: Final = _re2.RE2.Anchor.ANCHOR_BOTH
type _Spans = list[tuple[int, int]]
"""The byte offsets of a match and of its groups; -1 for those that did not match."""


@mypyc_attr(native_class=False)
class PatternError(SextantError, ValueError):
    """The pattern is not one that RE2 accepts; ``str()`` is RE2's reason with the pattern."""


class _Program:
    """What is compiled once for a pattern."""

    def __init__(self, pattern: str, dot_takes_newline: bool, captures: bool = True) -> None:
        options = _re2.RE2.Options()
        options.log_errors = False
        options.dot_nl = dot_takes_newline
        options.never_capture = not captures
        options.max_mem = MAX_PROGRAM_BYTES
        compiled = _re2.RE2(pattern.encode(), options)
        if not compiled.ok():
            raise PatternError(f"error parsing regexp {pattern!r}: {compiled.error().decode('utf-8', 'replace')}")
        self.pattern = pattern
        self.dot_takes_newline = dot_takes_newline
        self.match: Callable[[Any, bytes, int, int], _Spans] = compiled.Match
        self.group_count: int = compiled.NumberOfCapturingGroups()
        self.size: int = compiled.ProgramSize()
        named = sorted((number, name.decode()) for name, number in compiled.NamedCapturingGroups())
        self.numbers: dict[str, int] = {name: number for number, name in named}
        self.is_anchored = False
        self._is_translated = False
        self._match_start: Any = None
        self._search: Any = None
        self._search_limit = 0
        self._without_groups: _Program | None = None

    def without_groups(self) -> _Program:
        """Return a program with the same matches. RE2 takes several times as long to find their groups too."""
        if not self.group_count:
            return self
        if self._without_groups is None:
            pattern = self.pattern
            for name in self.numbers:
                if pattern.count(f"<{name}>") == 1:  # so it is the group's, and no literal text
                    pattern = pattern.replace(f"(?P<{name}>", "(").replace(f"(?<{name}>", "(")
            self._without_groups = _Program(pattern, self.dot_takes_newline, captures=False)
        return self._without_groups

    def number_of(self, name: str) -> int:
        """Return the number of the group that a template names, or -1 if there is none."""
        number = self.numbers.get(name, int(name) if name.isdecimal() else -1)
        return number if number <= self.group_count else -1

    def match_start(self, text: str) -> Any:
        """Return the ``match`` method of the translated pattern, or None if only RE2 may match this text."""
        self._translate()
        return None if "\n" in text else self._match_start

    def search(self, text: str) -> Any:
        """Return a method of the translated pattern that finds the first match in this text, or None."""
        self._translate()
        if self.is_anchored:
            return self.match_start(text)
        return self._search if len(text) < self._search_limit and "\n" not in text else None

    def _translate(self) -> None:
        if not self._is_translated:
            translation = translate(self.pattern)
            if translation is not None:
                self._match_start, self.is_anchored = translation.pattern.match, translation.is_anchored
                self._search, self._search_limit = translation.pattern.search, translation.search_limit
            self._is_translated = True


class Regex:
    """A compiled pattern. ``dot_takes_newline`` is Go's ``(?s)``."""

    __slots__ = ("_program", "pattern")

    def __init__(self, pattern: str, *, dot_takes_newline: bool = False) -> None:
        self.pattern = pattern
        self._program: _Program = _compile(pattern, dot_takes_newline)

    def __reduce__(self) -> tuple[Any, ...]:
        return _restored, (self.pattern, self._program.dot_takes_newline)

    @property
    def group_names(self) -> tuple[str | None, ...]:
        """The names of the capture groups in order; None for unnamed groups."""
        names = {number: name for name, number in self._program.numbers.items()}
        return tuple(names.get(number) for number in range(1, self._program.group_count + 1))

    @property
    def program_size(self) -> int:
        """RE2's measure of the pattern's cost, which Envoy limits."""
        return self._program.size

    def fullmatch(self, text: str) -> bool:
        return self._first(_WHOLE, text.encode()) is not None

    def search(self, text: str) -> bool:
        search = self._program.search(text)
        if search is not None:
            return search(text) is not None
        data = text.encode()
        return self._program.without_groups().match(_ANYWHERE, data, 0, len(data))[0][0] >= 0

    def groups(self, text: str) -> tuple[str | None, ...] | None:
        """Match the whole text and return it followed by the capture groups; None if it does not match."""
        data = text.encode()
        spans = self._first(_WHOLE, data)
        return None if spans is None else tuple([None if span[0] < 0 else _text(data, span) for span in spans])

    def named_groups(self, text: str, absent: str | None = None) -> dict[str, str | None] | None:
        """Return the named groups of the first match anywhere in the text; None without a match.

        A group that took no part in the match has the value ``absent``.
        """
        search = self._program.search(text)
        match = self._program.match_start(text) if search is None else search
        if match is not None:
            found = match(text)
            if found is not None:
                groups: dict[str, str | None] = found.groupdict(absent)
                return groups
            if search is not None:
                return None
        data = text.encode()
        spans = self._first(_ANYWHERE, data)
        if spans is None:
            return None
        numbers = self._program.numbers
        if len(data) == len(text):
            return {
                name: absent if spans[at][0] < 0 else text[spans[at][0] : spans[at][1]] for name, at in numbers.items()
            }
        return {name: absent if spans[at][0] < 0 else _text(data, spans[at]) for name, at in numbers.items()}

    def find_all(self, text: str) -> Iterator[str]:
        """Yield all matches, like Go's ``FindAllString``: an empty match adjacent to the previous match is skipped."""
        data = text.encode()
        for spans in self._matches(data):
            yield _text(data, spans[0])

    def spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield the start and end of each non-empty match."""
        data = text.encode()
        done = position = 0
        for spans in self._matches(data):
            begin, end = spans[0]
            if begin == end:
                continue
            if len(data) == len(text):
                yield begin, end
            else:
                start = position + len(_text(data, (done, begin)))
                done, position = end, start + len(_text(data, (begin, end)))
                yield start, position

    def expand(self, text: str, template: str) -> str | None:
        """Expand ``$1`` and ``$name`` in ``template`` from a full match, like Go's ``Expand``; None without a match."""
        data = text.encode()
        spans = self._first(_WHOLE, data)
        return None if spans is None else self._fill(data, spans, template)

    def replace_all(self, text: str, template: str, change: Callable[[str], str] = str) -> str:
        """Replace every match by the expanded ``template``, like Go's ``ReplaceAllString``.

        ``change`` is applied to each replacement.
        """
        replaced = self._replaced(text, template, change)
        return text if replaced is None else replaced

    def replacer(self, template: str) -> Callable[[str], str | None]:
        """Return a quicker ``replace_all`` for one template. Its result is None for a text without a match."""
        return _Replacer(self, template).replaced

    def replace_each(self, text: str, change: Callable[[str], str]) -> str:
        """Replace every match by ``change(match)``, like Go's ``ReplaceAllStringFunc``."""
        return self.replace_all(text, "$0", change)

    def expansions(self, text: str, template: str) -> Iterator[tuple[str, str]]:
        """Yield each match in the text, paired with ``template`` expanded from that match's groups."""
        data = text.encode()
        for spans in self._matches(data):
            yield _text(data, spans[0]), self._fill(data, spans, template)

    def _first(self, anchor: Any, data: bytes, position: int = 0) -> _Spans | None:
        spans = self._program.match(anchor, data, position, len(data))
        return None if spans[0][0] < 0 else spans

    def _matches(self, data: bytes) -> Iterator[_Spans]:
        position, previous = 0, -1
        while position <= len(data):
            spans = self._first(_ANYWHERE, data, position)
            if spans is None:
                return
            begin, end = spans[0]
            if end > previous:  # as in Go, an empty match counts only apart from the one before it
                yield spans
            position = previous = end
            if begin == end:
                position += 1
                while position < len(data) and data[position] & 0xC0 == 0x80:
                    position += 1

    def _replaced(self, text: str, template: str, change: Callable[[str], str]) -> str | None:
        data = text.encode()
        pieces: list[str] = []
        end = 0
        for spans in self._matches(data):
            pieces.append(_text(data, (end, spans[0][0])))
            pieces.append(change(self._fill(data, spans, template)))
            end = spans[0][1]
        if not pieces:
            return None
        pieces.append(_text(data, (end, len(data))))
        return "".join(pieces)

    def _fill(self, data: bytes, spans: _Spans, template: str) -> str:
        pieces: list[str] = []
        for literal, name in _parts(template):
            if name is None:
                pieces.append(literal)
                continue
            number = self._program.number_of(name)
            if number >= 0 and spans[number][0] >= 0:
                pieces.append(_text(data, spans[number]))
        return "".join(pieces)


class _Replacer:
    """Replaces all matches in short texts with ``re``, if the pattern allows it, and else with RE2."""

    def __init__(self, regex: Regex, template: str) -> None:
        self._regex = regex
        self._template = template
        self._limit = 0
        self._substitute: Any = None
        self._parts: list[str | int] = []
        program = regex._program  # noqa: SLF001
        for literal, name in _parts(template):
            if name is None or program.number_of(name) >= 0:
                self._parts.append(literal if name is None else program.number_of(name))
        literals = [part for part in self._parts if isinstance(part, str)]
        has_groups = len(literals) < len(self._parts)
        self._replacement: object = self._expanded if has_groups else "".join(literals).replace("\\", "\\\\")
        translation = translate(regex.pattern, keeps_numbers=has_groups)
        if translation is None or translation.can_be_empty:
            return
        if not has_groups or translation.pattern.groups == program.group_count:  # a repeated group is written out
            self._limit, self._substitute = translation.search_limit, translation.pattern.subn

    def replaced(self, text: str) -> str | None:
        if len(text) >= self._limit or "\n" in text:
            return self._regex._replaced(text, self._template, str)  # noqa: SLF001
        substitute = self._substitute
        found: tuple[str, int] = substitute(self._replacement, text)
        return found[0] if found[1] else None

    def _expanded(self, match: re.Match[str]) -> str:
        return "".join([part if isinstance(part, str) else match[part] or "" for part in self._parts])


def _text(data: bytes, span: tuple[int, int]) -> str:
    # RE2's \C and \B can stop inside a character
    return data[span[0] : span[1]].decode("utf-8", "replace")


@lru_cache(maxsize=4096)
def _compile(pattern: str, dot_takes_newline: bool) -> _Program:
    return _Program(pattern, dot_takes_newline)


def _restored(pattern: str, dot_takes_newline: bool) -> Regex:
    return Regex(pattern, dot_takes_newline=dot_takes_newline)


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
