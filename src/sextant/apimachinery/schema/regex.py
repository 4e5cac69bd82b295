"""A linear-time matcher for RE2 patterns, since CRD authors' patterns are untrusted.

It tests whether a pattern matches, with the semantics and errors of Go's ``regexp``. A text of n characters takes at
most n steps, each bounded by the pattern's size, and a search that is too expensive raises. Match positions and Unicode
scripts (``Greek``) are not supported; general categories (``Lu``) are.
"""

from sextant.apimachinery.schema.regexprogram import ANY_END, BEGIN, NEWLINE, OTHER, WORD, Program, assemble
from sextant.apimachinery.schema.regexsyntax import PatternError, parse

__all__ = ["PatternError", "Regex", "SearchLimitError"]

# Of one search, in instructions looked at while the automaton is built; about half a second.
MAX_VISITS = 600_000
# Kept from search to search, per pattern.
_MAX_TRANSITIONS = 5000


class SearchLimitError(Exception):
    """A regex search exceeded its work limit."""


class _State:
    """A DFA state: the set of NFA positions, and the class of the previous character."""

    __slots__ = ("before", "following", "places")

    def __init__(self, places: tuple[int, ...], before: int) -> None:
        self.places = places
        self.before = before
        # None: the pattern has been found.
        self.following: dict[str, _State | None] = {}


class Regex:
    """A compiled pattern, matched with a lazily built DFA."""

    def __init__(self, pattern: str) -> None:
        self.pattern = pattern
        self._program: Program = assemble(parse(pattern))
        self._states: dict[tuple[tuple[int, ...], int], _State] = {}
        self._transitions = 0
        self._visits = 0

    def search(self, text: str) -> bool:
        """Whether the pattern is found anywhere in ``text``.

        Raises:
            SearchLimitError: finding out would take too long.

        """
        self._visits = 0
        state = self._intern((), BEGIN)
        for char in text:
            following = state.following[char] if char in state.following else self._step(state, char)
            if following is None:
                return True
            state = following
        return self._closure(state, ANY_END) is None

    def _step(self, state: _State, char: str) -> "_State | None":
        kind = _kind(char)
        places = self._closure(state, kind)
        following: _State | None = None
        if places is not None:
            program = self._program
            reached = {program.targets[place] for place in places if program.sets[place].has(char)}
            following = self._intern(tuple(sorted(reached)), kind)
        self._transitions += 1
        if self._transitions > _MAX_TRANSITIONS:
            self._states.clear()
            self._transitions = 0
        state.following[char] = following
        return following

    def _intern(self, places: tuple[int, ...], before: int) -> _State:
        state = self._states.get((places, before))
        if state is None:
            state = self._states[places, before] = _State(places, before)
        return state

    def _closure(self, state: _State, after: int) -> list[int] | None:
        """Return the character-consuming NFA instructions reachable from ``state`` by epsilon moves.

        ``after`` is the class of the next character, which assertions need. Returns None if the accepting state is
        reachable.
        """
        program = self._program
        # A search may begin anywhere: the start is always among the places.
        stack, seen, waiting = [program.start, *state.places], set[int](), list[int]()
        while stack:
            place = stack.pop()
            if place in seen:
                continue
            seen.add(place)
            if place == program.end:
                return None
            if place in program.sets:
                waiting.append(place)
            elif place in program.assertions:
                if program.assertions[place](state.before, after):
                    stack.append(program.targets[place])
            else:
                stack.extend(program.branches[place])
        self._visits += len(seen)
        if self._visits > MAX_VISITS:
            raise SearchLimitError("the search takes too long")
        return waiting


def _kind(char: str) -> int:
    if char == "\n":
        return NEWLINE
    return WORD if char.isascii() and (char.isalnum() or char == "_") else OTHER
