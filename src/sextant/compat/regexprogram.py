"""Compiles a parsed regular expression to an NFA (Thompson's construction).

Its numbered instructions are character sets, branches and assertions.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from sextant.apimachinery.schema.regex import PatternError
from sextant.compat.regexsyntax import (
    Alternation,
    Assertion,
    CharSet,
    Node,
    Repetition,
    Sequence,
)

MAX_INSTRUCTIONS = 50_000
# What stands on either side of a position: the text's border, a newline, a word character, another one.
BEGIN = ANY_END = 0
NEWLINE, WORD, OTHER = 1, 2, 3

Check = Callable[[int, int], bool]

_CHECKS: dict[str, Check] = {
    "text begins": lambda before, _after: before == BEGIN,
    "line begins": lambda before, _after: before in {BEGIN, NEWLINE},
    "text ends": lambda _before, after: after == ANY_END,
    "line ends": lambda _before, after: after in {ANY_END, NEWLINE},
    "word border": lambda before, after: (before == WORD) != (after == WORD),
    "no word border": lambda before, after: (before == WORD) == (after == WORD),
}


@dataclass(slots=True)
class Program:
    """An NFA program. ``sets`` consume a character, ``assertions`` test a position, ``branches`` are epsilon moves.

    Sets and assertions continue at ``targets``.
    """

    start: int = 0
    end: int = 0
    sets: dict[int, CharSet] = field(default_factory=dict)
    assertions: dict[int, Check] = field(default_factory=dict)
    targets: dict[int, int] = field(default_factory=dict)
    branches: dict[int, list[int]] = field(default_factory=dict)
    size: int = 1

    def new(self) -> int:
        self.size += 1
        if self.size > MAX_INSTRUCTIONS:
            raise PatternError("expression too large")
        return self.size - 1


def assemble(node: Node) -> Program:
    """Compile a regex syntax tree to an NFA program.

    It is built back to front, so every jump target is already known.
    """
    program = Program()
    program.start = _emit(program, node, program.end)
    return program


def _emit(program: Program, node: Node, following: int) -> int:
    """Emit the NFA instructions for ``node``, which continue at ``following``.

    Returns the entry instruction's index.
    """
    if isinstance(node, CharSet):
        place = program.new()
        program.sets[place], program.targets[place] = node, following
        return place
    if isinstance(node, Assertion):
        place = program.new()
        program.assertions[place], program.targets[place] = _CHECKS[node.kind], following
        return place
    if isinstance(node, Sequence):
        for part in reversed(node.parts):
            following = _emit(program, part, following)
        return following
    if isinstance(node, Alternation):
        return _branch(program, [_emit(program, choice, following) for choice in node.choices])
    return _repeat(program, node, following)


def _branch(program: Program, choices: list[int]) -> int:
    place = program.new()
    program.branches[place] = choices
    return place


def _repeat(program: Program, node: Repetition, following: int) -> int:
    emit = partial(_emit, program, node.part)
    if node.most is None:
        loop = _branch(program, [following])
        program.branches[loop].append(emit(loop))
        following = loop
    else:
        # x{0,3} is (x(x(x)?)?)?: each exit leads out at once, not through the copies behind it.
        out = following
        for _ in range(node.most - node.least):
            following = _branch(program, [out, emit(following)])
    for _ in range(node.least):
        following = emit(following)
    return following
