"""A parser for RE2 regular expressions, with the errors of Go's ``regexp/syntax``."""

import unicodedata
from dataclasses import dataclass, replace
from typing import NamedTuple

from sextant.apimachinery.schema.regex import MAX_PATTERN_LENGTH, PatternError

MAX_DEPTH = 100
MAX_REPEAT = 1000


def _problem(text: str, culprit: str = "") -> PatternError:
    return PatternError(f"error parsing regexp: {text}: `{culprit}`" if culprit else f"error parsing regexp: {text}")


# ---------------------------------------------------------------------------------------------------------------- nodes
@dataclass(frozen=True, slots=True)
class CharSet:
    """A character class: ranges, and Unicode general categories (negated if marked ``True``)."""

    ranges: tuple[tuple[str, str], ...] = ()
    categories: tuple[tuple[str, bool], ...] = ()
    is_negated: bool = False
    ignores_case: bool = False

    def has(self, char: str) -> bool:
        found = self._holds(char)
        if not found and self.ignores_case:
            found = any(other != char and len(other) == 1 and self._holds(other) for other in _cases(char))
        return found != self.is_negated

    def _holds(self, char: str) -> bool:
        if any(low <= char <= high for low, high in self.ranges):
            return True
        if not self.categories:
            return False
        category = unicodedata.category(char)
        return any(category.startswith(name) != is_negated for name, is_negated in self.categories)


def _cases(char: str) -> tuple[str, str]:
    return char.lower(), char.upper()


@dataclass(frozen=True, slots=True)
class Assertion:
    kind: str


@dataclass(frozen=True, slots=True)
class Sequence:
    parts: tuple["Node", ...] = ()


@dataclass(frozen=True, slots=True)
class Alternation:
    choices: tuple["Node", ...]


@dataclass(frozen=True, slots=True)
class Repetition:
    """A repetition; ``most`` is None if unbounded.

    Greediness is ignored, since it does not affect whether text matches.
    """

    part: "Node"
    least: int
    most: int | None


Node = CharSet | Assertion | Sequence | Alternation | Repetition


class _Flags(NamedTuple):
    ignores_case: bool = False
    many_lines: bool = False
    dot_takes_newline: bool = False


# ------------------------------------------------------------------------------------------------------- named classes
_DIGIT = (("0", "9"),)
_WORD = (("0", "9"), ("A", "Z"), ("_", "_"), ("a", "z"))
_SPACE = (("\t", "\n"), ("\f", "\r"), (" ", " "))
_PERL = {"d": _DIGIT, "w": _WORD, "s": _SPACE}
_POSIX: dict[str, tuple[tuple[str, str], ...]] = {
    "alnum": (("0", "9"), ("A", "Z"), ("a", "z")),
    "alpha": (("A", "Z"), ("a", "z")),
    "ascii": (("\0", "\x7f"),),
    "blank": (("\t", "\t"), (" ", " ")),
    "cntrl": (("\0", "\x1f"), ("\x7f", "\x7f")),
    "digit": _DIGIT,
    "graph": (("!", "~"),),
    "lower": (("a", "z"),),
    "print": ((" ", "~"),),
    "punct": (("!", "/"), (":", "@"), ("[", "`"), ("{", "~")),
    "space": (("\t", "\r"), (" ", " ")),
    "upper": (("A", "Z"),),
    "word": _WORD,
    "xdigit": (("0", "9"), ("A", "F"), ("a", "f")),
}
# By their first letter: "L" is all of Lu, Ll, Lt, Lm and Lo.
_CATEGORY_LETTERS = {"L": "ultmo", "M": "nce", "N": "dlo", "P": "cdseifo", "S": "mcko", "Z": "slp", "C": "cfso"}
_CATEGORIES = frozenset(first + second for first, rest in _CATEGORY_LETTERS.items() for second in ("", *rest))
_LAST = chr(0x10FFFF)
_CONTROLS = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_ASSERTIONS = {"A": "text begins", "z": "text ends", "b": "word border", "B": "no word border"}
_OCTAL, _HEXADECIMAL = "01234567", "0123456789abcdefABCDEF"


def _outside(ranges: tuple[tuple[str, str], ...]) -> tuple[tuple[str, str], ...]:
    """Return the complement of ``ranges``, which must be sorted and disjoint."""
    found, begin = [], 0
    for low, high in ranges:
        if ord(low) > begin:
            found.append((chr(begin), chr(ord(low) - 1)))
        begin = ord(high) + 1
    return (*found, (chr(begin), _LAST))


# --------------------------------------------------------------------------------------------------------------- parser
def parse(pattern: str) -> Node:
    """Parse a regular expression into a syntax tree.

    Raises:
        PatternError: it is not valid RE2 syntax, or is too large.

    """
    if len(pattern) > MAX_PATTERN_LENGTH:
        raise PatternError("expression too large")
    parser = _Parser(pattern)
    node = parser.alternation(_Flags(), 0)
    if parser.rest():
        raise _problem("unexpected )", pattern)
    return node


class _Parser:
    """A recursive-descent regex parser. Its levels are alternation, sequence, repetition and atom."""

    def __init__(self, pattern: str) -> None:
        self._text = pattern
        self._at = 0

    def rest(self) -> str:
        return self._text[self._at :]

    def _peek(self) -> str:
        return self._text[self._at : self._at + 1]

    def _take(self, expected: str) -> bool:
        if not self._text.startswith(expected, self._at):
            return False
        self._at += len(expected)
        return True

    def _next(self) -> str:
        self._at += 1
        return self._text[self._at - 1]

    def alternation(self, flags: _Flags, depth: int) -> Node:
        if depth > MAX_DEPTH:
            raise _problem("expression nests too deeply", self._text[:80])
        choices: list[Node] = []
        while True:
            # A flag in the middle of a group holds for the group's rest, the other choices included.
            node, flags = self._sequence(flags, depth)
            choices.append(node)
            if not self._take("|"):
                return choices[0] if len(choices) == 1 else Alternation(tuple(choices))

    def _sequence(self, flags: _Flags, depth: int) -> tuple[Node, _Flags]:
        parts: list[Node] = []
        is_fresh = True  # nothing yet that could be repeated
        while char := self._peek():
            if char in "|)":
                break
            began = self._at
            if (bounds := self._repetition()) is not None:
                if is_fresh:
                    raise _problem("missing argument to repetition operator", self._text[began : self._at])
                parts.append(_repeated(parts.pop(), bounds, self._text[began : self._at]))
                self._refuse_second(began)
                continue
            if self._take("(?") and not self._is_named_group():
                flags, opened = self._flags(flags, began)
                if not opened:
                    continue
                parts.append(self._group(flags_inside=opened[0], depth=depth, began=began))
            elif self._text[began] == "(":
                self._at = max(self._at, began + 1)
                parts.append(self._group(flags_inside=flags, depth=depth, began=began))
            else:
                parts.extend(self._atom(flags))
            is_fresh = False
        return (parts[0] if len(parts) == 1 else Sequence(tuple(parts))), flags

    # ----------------------------------------------------------------------------------------------------- repetition
    def _repetition(self) -> tuple[int, int | None] | None:
        simple = {"*": (0, None), "+": (1, None), "?": (0, 1)}.get(self._peek())
        if simple is not None:
            self._at += 1
        elif self._peek() == "{":
            simple = self._counted()
        if simple is not None:
            self._take("?")
        return simple

    def _counted(self) -> tuple[int, int | None] | None:
        """Parse a repetition count ``{n}``, ``{n,}`` or ``{n,m}``.

        Returns None for anything else; the brace is a literal.
        """
        end = self._text.find("}", self._at)
        least, comma, most = self._text[self._at + 1 : end].partition(",") if end > 0 else ("", "", "")
        if not _is_number(least) or (most and not _is_number(most)):
            return None
        culprit = self._text[self._at : end + 1]
        self._at = end + 1
        low = int(least[:5])
        high = int(most[:5]) if most else (None if comma else low)
        if low > MAX_REPEAT or (high is not None and (high > MAX_REPEAT or high < low)):
            raise _problem("invalid repeat count", culprit)
        return low, high

    def _refuse_second(self, began: int) -> None:
        at = self._at
        if self._repetition() is not None:
            raise _problem("invalid nested repetition operator", self._text[began : self._at])
        self._at = at

    # ---------------------------------------------------------------------------------------------------------- groups
    def _is_named_group(self) -> bool:
        """Consume a group name, ``P<name>`` or ``<name>``, after ``(?``. Returns whether there was one."""
        head = "P<" if self._text.startswith("P<", self._at) else "<"
        if not self._text.startswith(head, self._at) or self._text[self._at + 1 : self._at + 2] in {"=", "!"}:
            return False
        end = self._text.find(">", self._at)
        name = self._text[self._at + len(head) : end] if end > 0 else ""
        if not name or not all(char.isascii() and (char.isalnum() or char == "_") for char in name):
            raise _problem("invalid named capture", self._text[self._at - 2 : end + 1 if end > 0 else None])
        self._at = end + 1
        return True

    def _flags(self, flags: _Flags, began: int) -> tuple[_Flags, list[_Flags]]:
        """Parse the flags after ``(?``, as in ``(?i)`` or ``(?i:...)``.

        Returns the flags for the rest of the current group, and a list with those of the new group if one is opened.
        """
        changed, value, is_any = flags, True, False
        while char := self._peek():
            self._at += 1
            if char == ":":
                return flags, [changed]
            if char == ")" and (is_any or not value):
                return changed, []
            if char == "-" and value:
                value = False
            elif char in "imsU":
                is_any = True
                name = {"i": "ignores_case", "m": "many_lines", "s": "dot_takes_newline"}.get(char)
                changed = changed._replace(**{name: value}) if name else changed
            else:
                break
        else:
            raise _problem("missing closing )", self._text)
        raise _problem("invalid or unsupported Perl syntax", self._text[began : self._at])

    def _group(self, *, flags_inside: _Flags, depth: int, began: int) -> Node:
        node = self.alternation(flags_inside, depth + 1)
        if not self._take(")"):
            raise _problem("missing closing )", self._text[began:] if depth else self._text)
        return node

    # ----------------------------------------------------------------------------------------------------------- atoms
    def _atom(self, flags: _Flags) -> list[Node]:
        char = self._next()
        if char == "^":
            return [Assertion("line begins" if flags.many_lines else "text begins")]
        if char == "$":
            return [Assertion("line ends" if flags.many_lines else "text ends")]
        if char == ".":
            return [CharSet(() if flags.dot_takes_newline else (("\n", "\n"),), is_negated=True)]
        if char == "[":
            return [self._class(flags)]
        if char == "\\":
            return self._escape(flags)
        return [_literal(char, flags)]

    def _escape(self, flags: _Flags) -> list[Node]:
        char = self._peek()
        if char in _ASSERTIONS and char:
            self._at += 1
            return [Assertion(_ASSERTIONS[char])]
        if self._take("Q"):
            quoted, _, _ = self.rest().partition("\\E")
            self._at += len(quoted)
            self._take("\\E")
            return [_literal(character, flags) for character in quoted] or [Sequence()]
        named = self._named_set()
        if named is not None:
            return [replace(named, ignores_case=flags.ignores_case)]
        return [_literal(self._escaped_char(), flags)]

    def _named_set(self) -> CharSet | None:
        """Parse a Perl class such as ``d`` or a Unicode class such as ``p{Lu}`` after a backslash; else return None."""
        char = self._peek()
        if char.lower() in _PERL and char:
            self._at += 1
            ranges = _PERL[char.lower()]
            return CharSet(_outside(ranges) if char.isupper() else ranges)
        if char not in {"p", "P"}:
            return None
        began = self._at - 1
        self._at += 1
        name = self._peek()
        self._at += 1
        if name == "{":
            name, brace, _ = self.rest().partition("}")
            self._at += len(name) + len(brace)
        is_negated = (char == "P") != name.startswith("^")
        name = name.removeprefix("^")
        if name == "Any":
            return CharSet() if is_negated else CharSet((("\0", _LAST),))
        if name not in _CATEGORIES:
            raise _problem("invalid character class range", self._text[began : self._at])
        return CharSet(categories=((name, is_negated),))

    def _escaped_char(self) -> str:
        began = self._at - 1
        char = self._peek()
        if not char:
            raise _problem("trailing backslash at end of expression")
        self._at += 1
        if char in _CONTROLS:
            return _CONTROLS[char]
        if char in _OCTAL and (char == "0" or (self._peek() and self._peek() in _OCTAL)):
            digits = char + self._digits(2, _OCTAL)
            return chr(int(digits, 8))
        if char == "x" and (code := self._hexadecimal()) is not None:
            return chr(code)
        if char.isascii() and not char.isalnum():
            return char
        raise _problem("invalid escape sequence", self._text[began : self._at])

    def _digits(self, most: int, allowed: str) -> str:
        began = self._at
        while self._at - began < most and self._peek() and self._peek() in allowed:
            self._at += 1
        return self._text[began : self._at]

    def _hexadecimal(self) -> int | None:
        if self._take("{"):
            digits = self._digits(8, _HEXADECIMAL)
            code = int(digits, 16) if digits and self._take("}") else -1
            return code if 0 <= code <= ord(_LAST) else None
        digits = self._digits(2, _HEXADECIMAL)
        return int(digits, 16) if len(digits) == 2 else None

    # --------------------------------------------------------------------------------------------------------- classes
    def _class(self, flags: _Flags) -> CharSet:
        began = self._at - 1
        is_negated = self._take("^")
        ranges: list[tuple[str, str]] = []
        categories: list[tuple[str, bool]] = []
        is_first = True
        while is_first or self._peek() != "]":
            if not self._peek():
                raise _problem("missing closing ]", self._text[began:])
            is_first = False
            named = self._named_in_class()
            if named is not None:
                ranges += named.ranges
                categories += named.categories
            else:
                ranges.append(self._range())
        self._at += 1
        return CharSet(tuple(ranges), tuple(categories), is_negated, flags.ignores_case)

    def _named_in_class(self) -> CharSet | None:
        if self._text.startswith("[:", self._at) and (end := self._text.find(":]", self._at + 2)) > 0:
            name = self._text[self._at + 2 : end]
            known = _POSIX.get(name.removeprefix("^"))
            if known is None:
                raise _problem("invalid character class range", self._text[self._at : end + 2])
            self._at = end + 2
            return CharSet(_outside(known) if name.startswith("^") else known)
        if self._peek() != "\\":
            return None
        self._at += 1
        named = self._named_set()
        if named is None:
            self._at -= 1
        return named

    def _range(self) -> tuple[str, str]:
        began = self._at
        low = self._class_char()
        if not self._text.startswith("-", self._at) or self._text[self._at + 1 : self._at + 2] in {"]", ""}:
            return low, low
        self._at += 1
        high = self._class_char()
        if high < low:
            raise _problem("invalid character class range", self._text[began : self._at])
        return low, high

    def _class_char(self) -> str:
        char = self._next()
        return self._escaped_char() if char == "\\" else char


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal()


def _literal(char: str, flags: _Flags) -> CharSet:
    return CharSet(((char, char),), ignores_case=flags.ignores_case)


def _repeated(part: Node, bounds: tuple[int, int | None], culprit: str) -> Repetition:
    node = Repetition(part, *bounds)
    if max(bounds[0], bounds[1] or 0) >= 2 and not _is_repeat_valid(node, MAX_REPEAT):
        raise _problem("invalid repeat count", culprit)
    return node


def _is_repeat_valid(node: Node, budget: int) -> bool:
    """Whether nested counted repetitions, such as ``(a{10}){10}``, expand to at most ``budget`` copies."""
    if isinstance(node, Repetition):
        copies = node.least if node.most is None else node.most
        if copies > budget:
            return False
        return _is_repeat_valid(node.part, budget // copies if copies else budget)
    if isinstance(node, Sequence):
        return all(_is_repeat_valid(part, budget) for part in node.parts)
    if isinstance(node, Alternation):
        return all(_is_repeat_valid(choice, budget) for choice in node.choices)
    return True
