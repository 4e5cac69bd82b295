"""Translates an RE2 pattern for Python's ``re``, which is several times faster, if backtracking it takes linear time.

The translation is valid for matching at the start of a text without a line feed, where both engines agree on ``.``,
``^`` and ``$``. It keeps the named groups. Each character class is written out, so it means what it means in RE2.

Only single characters may repeat without a bound, so the other choices make a fixed number of ways through a pattern,
which is limited. A repetition then costs linear time if each shorter attempt fails after a bounded number of steps:
because what follows cannot begin with a repeated character, or because it never fails later than that. If the whole
pattern never fails later than that, searching for it at every position is linear too.
"""

import re
from dataclasses import dataclass, replace
from typing import Final

_MAX_LENGTH: Final = 2000
_MAX_STEPS: Final = 2000
_MAX_WAYS: Final = 32
_MAX_COUNT: Final = 64
_SHORT_TEXT: Final = 80
_TEXT_WITH_LITERAL: Final = 512
"""Up to these lengths, a search with ``re`` takes less than a call of RE2's binding. It is quick to find a literal."""

# A set of characters has a bit for each ASCII character, one for all other characters, and one for the end of the text.
_OTHERS: Final = 1 << 128
_END: Final = 1 << 129
_ALL: Final = _END - 1
_LINE_FEED: Final = 1 << 10
_ANY: Final = _ALL & ~_LINE_FEED


def _between(first: str, last: str) -> int:
    return (2 << ord(last)) - (1 << ord(first))


_CLASSES: Final = {
    "d": _between("0", "9"),
    "s": sum(1 << ord(char) for char in "\t\n\f\r "),
    "w": _between("0", "9") | _between("A", "Z") | _between("a", "z") | 1 << ord("_"),
}
_CONTROLS: Final = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_ASSERTIONS: Final = {"^": r"\A", r"\A": r"\A", "$": r"\Z", r"\z": r"\Z", r"\b": r"\b"}
_ASSERTION: Final = re.compile(r"[$^]|\\[Azb]")
_FLAGS: Final = re.compile(r"\(\?[ms]+\)")
_OPENING: Final = re.compile(r"\((?:\?P?<(\w+)>|\?[ms]*:|(?!\?))", re.ASCII)
_QUANTIFIER: Final = re.compile(r"(?:([*+?])|\{(0|[1-9]\d*)(,(0|[1-9]\d*)?)?\})(\??)", re.ASCII)
_CLASS: Final = re.compile(r"\\([dswDSW])")
_ESCAPE: Final = re.compile(r"\\(?:x([0-7][0-9a-fA-F])|([afnrtv])|([ -/:-@\[-`{-~]))")


@dataclass(frozen=True, slots=True)
class Translation:
    """A translated pattern. If it ``is_anchored``, it can match only at the start of a text.

    Texts that are shorter than ``search_limit`` may be searched too. Unless a match can be empty, ``re`` then finds the
    same successive matches as RE2.
    """

    pattern: re.Pattern[str]
    is_anchored: bool
    search_limit: int = 0
    can_be_empty: bool = True


def translate(pattern: str, *, keeps_numbers: bool = False) -> Translation | None:
    """Translate a pattern that RE2 accepts. Return None if its syntax is not covered, or linear time is not proved.

    Groups without a name capture only with ``keeps_numbers``.
    """
    if len(pattern) > _MAX_LENGTH:
        return None
    try:
        group = _Parser(pattern, keeps_numbers).group("(?:")
        whole = _Proof().before(group, _Rest(_ANY | _END, is_certain=True, takes_end=True, fails_early=True))
        limit = _TEXT_WITH_LITERAL if whole.is_anchored or whole.first.bit_count() == 1 else _SHORT_TEXT
        limit *= whole.is_anchored or whole.fails_early
        return Translation(re.compile(group.text, re.ASCII | re.DOTALL), whole.is_anchored, limit, _can_be_empty(group))
    except _UnprovedError, RecursionError, re.error:  # the last: ``re`` refuses some names, and a name used twice
        return None


class _UnprovedError(Exception):
    """The pattern is left to RE2."""


@dataclass(frozen=True, slots=True)
class _Run:
    """From ``least`` to ``most`` characters of a set; ``most`` is None without a bound."""

    text: str
    characters: int
    least: int = 1
    most: int | None = 1


@dataclass(frozen=True, slots=True)
class _Assertion:
    text: str


@dataclass(frozen=True, slots=True)
class _Group:
    opening: str
    branches: list[list[_Node]]

    @property
    def text(self) -> str:
        return self.opening + "|".join("".join([node.text for node in branch]) for branch in self.branches) + ")"


type _Node = _Run | _Assertion | _Group


def _can_be_empty(node: _Node) -> bool:
    if isinstance(node, _Group):
        return any(all(map(_can_be_empty, branch)) for branch in node.branches)
    return isinstance(node, _Assertion) or not node.least


class _Parser:
    def __init__(self, pattern: str, keeps_numbers: bool) -> None:
        self._keeps_numbers = keeps_numbers
        self._pattern = pattern
        self._position = 0

    def _take(self, token: re.Pattern[str]) -> re.Match[str] | None:
        found = token.match(self._pattern, self._position)
        if found is not None:
            self._position = found.end()
        return found

    def _skip(self, text: str) -> bool:
        is_there = self._pattern.startswith(text, self._position)
        self._position += len(text) * is_there
        return is_there

    def group(self, opening: str) -> _Group:
        branches: list[list[_Node]] = [[]]
        while self._position < len(self._pattern) and not self._skip(")"):
            if self._skip("|"):
                branches.append([])
            elif not self._take(_FLAGS):
                branches[-1] += self._quantified(self._atom())
        return _Group(opening, branches)

    def _atom(self) -> _Node:
        if opening := self._take(_OPENING):
            unnamed = "(" if self._keeps_numbers and opening[0] == "(" else "(?:"
            return self.group(f"(?P<{opening[1]}>" if opening[1] else unnamed)
        if assertion := self._take(_ASSERTION):
            return _Assertion(_ASSERTIONS[assertion[0]])
        if self._take(_QUANTIFIER) or self._skip("("):
            raise _UnprovedError
        if self._skip("."):
            return _one_of(_ALL)
        if self._skip("["):
            return _one_of(self._bracketed())
        if named := self._named_class():
            return _one_of(named)
        char = self._character()
        return _one_of(1 << ord(char)) if char.isascii() else _Run(char, _OTHERS)

    def _named_class(self) -> int:
        found = self._take(_CLASS)
        return 0 if found is None else _CLASSES[found[1].lower()] ^ (_ALL if found[1].isupper() else 0)

    def _character(self) -> str:
        if found := self._take(_ESCAPE):
            return chr(int(found[1], 16)) if found[1] else _CONTROLS[found[2]] if found[2] else found[3]
        if self._skip("\\"):
            raise _UnprovedError
        self._position += 1
        return self._pattern[self._position - 1]

    def _bracketed(self) -> int:
        is_negated, characters = self._skip("^"), 0
        while not characters or not self._skip("]"):
            if self._skip("[:"):
                raise _UnprovedError
            if named := self._named_class():
                characters |= named
                continue
            first = last = self._character()
            if not self._pattern.startswith("-]", self._position) and self._skip("-"):
                last = self._character()
            if not last.isascii():
                raise _UnprovedError
            characters |= _between(first, last)
        return characters ^ _ALL if is_negated else characters

    def _quantified(self, node: _Node) -> list[_Node]:
        found = self._take(_QUANTIFIER)
        if found is None:
            return [node]
        sign, low, comma, high, lazy = found.groups()
        least = int(sign == "+") if sign else int(low)
        most = (1 if sign == "?" else None) if sign else int(high) if high else None if comma else least
        if isinstance(node, _Assertion) or least > _MAX_COUNT:
            raise _UnprovedError
        if isinstance(node, _Run):
            return [_Run(node.text + found[0], node.characters, least, most)]
        if (least, most) == (0, 1):
            return [_Group("(?:", [[], [node]] if lazy else [[node], []])]
        if not 0 < least == most:
            raise _UnprovedError
        return [node] * least


def _one_of(characters: int) -> _Run:
    if not characters & _ANY:
        raise _UnprovedError
    is_negated = bool(characters & _OTHERS)
    listed = _ANY & ~characters if is_negated else characters
    codes = "".join(f"\\x{code:02x}" for code in range(128) if listed >> code & 1)
    return _Run(f"[{'^' * is_negated}{codes}]" if codes else ".", characters & _ANY)


@dataclass(frozen=True, slots=True)
class _Rest:
    """What is known of a pattern from some point to its end."""

    first: int
    """The characters with which it can begin."""
    is_certain: bool = False
    """Whether it matches at every position."""
    takes_end: bool = False
    """Whether it matches at the end of the text."""
    fails_early: bool = False
    """Whether it fails after a bounded number of steps, if at all."""
    is_anchored: bool = False
    ways: int = 1
    """How many ways through it may be tried at one position."""


class _Proof:
    """Goes through a pattern from its end to its start, and raises ``_UnprovedError`` where time may not be linear."""

    def __init__(self) -> None:
        self._steps = 0

    def before(self, node: _Node, rest: _Rest) -> _Rest:
        if isinstance(node, _Group):
            rest = self._before_group(node, rest)
        elif isinstance(node, _Run):
            rest = _before_run(node, rest)
        elif node.text == r"\Z":
            rest = replace(rest, first=_END, is_certain=False, fails_early=True)
        else:
            rest = replace(rest, is_certain=False, takes_end=False, is_anchored=rest.is_anchored or node.text == r"\A")
        self._steps += 1
        if self._steps > _MAX_STEPS or rest.ways > _MAX_WAYS:
            raise _UnprovedError
        return rest

    def _before_group(self, group: _Group, rest: _Rest) -> _Rest:
        branches, first, overlaps = [], 0, False
        for nodes in group.branches:
            branch = rest
            for node in reversed(nodes):
                branch = self.before(node, branch)
            overlaps = overlaps or bool(first & branch.first)
            first |= branch.first
            branches.append(branch)
        is_certain = any(branch.is_certain for branch in branches)
        ways = [branch.ways for branch in branches]
        return _Rest(
            first,
            is_certain,
            takes_end=any(branch.takes_end for branch in branches),
            fails_early=is_certain or all(branch.fails_early for branch in branches),
            is_anchored=all(branch.is_anchored for branch in branches),
            ways=sum(ways) if overlaps else max(ways),
        )


def _before_run(run: _Run, rest: _Rest) -> _Rest:
    overlaps = bool(run.characters & rest.first)
    succeeds = rest.is_certain or (run.most is None and run.characters == _ANY and rest.takes_end)
    fails_early, ways = succeeds, rest.ways
    if run.most is not None and run.most <= _MAX_COUNT:
        fails_early = rest.fails_early
        ways *= run.most - run.least + 1 if overlaps and not succeeds else 1
    elif overlaps and not rest.fails_early:
        raise _UnprovedError
    if run.least:
        return _Rest(run.characters, fails_early=fails_early, ways=ways)
    return _Rest(run.characters | rest.first, succeeds, rest.takes_end, fails_early, ways=ways)
