"""kubectl's JSONPath: templates such as ``{range .items[*]}{.metadata.name}{end}``, and printer column paths.

The dialect is client-go's: single-comparison filters, unions, slices, ``..``, quoted keys and backslash escapes.
Template nesting and recursive descent are depth-limited. It cannot modify documents or do arithmetic.
"""

import operator
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import orjson

from sextant._shared.kube.apimachinery.field import format_float
from sextant._shared.kube.apimachinery.meta import DEEPEST

_TERMINATORS = frozenset(" \t\r\n.,[]$@{}")
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\\": "\\", "'": "'", '"': '"', "b": "\b", "f": "\f", "v": "\v", "a": "\a"}
_SLICE = re.compile(r"(-?\d+)?(?:(:)(-?\d+)?)?(?:(:)(-?\d+)?)?", re.ASCII)
_NUMBER = re.compile(r"[+-]?\d+(\.\d+)?(?![\w.])", re.ASCII)
_WORD = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<=": operator.le,
    ">=": operator.ge,
    "<": operator.lt,
    ">": operator.gt,
}
_RELAXED = re.compile(r"\{\.?([^{}]+)\}|\.?([^{}]+)")


class JSONPathError(ValueError):
    """A JSONPath template is malformed, or cannot be evaluated against the object."""


# A step turns a list of values into another; the flag says whether absent keys are fine.
type Step = Callable[[list[Any], bool], list[Any]]


@dataclass(slots=True)
class _Range:
    """``{range path}...{end}``: the body is rendered once for every result."""

    path: list[Step]
    body: list[_Piece] = field(default_factory=list)


type _Piece = list[Step] | _Range


@dataclass(frozen=True, slots=True)
class Template:
    """A compiled template; immutable and reusable."""

    pieces: tuple[_Piece, ...]
    allow_missing: bool = True

    def render(self, obj: Any) -> str:
        """Return the text: each expression's results joined by spaces, objects and lists as JSON."""
        return "".join(_render(self.pieces, obj, self.allow_missing))

    def results(self, obj: Any) -> list[list[Any]]:
        """Return the results of each expression, for output that is not text."""
        return list(_results(self.pieces, obj, self.allow_missing))


@lru_cache(maxsize=512)
def compile_template(text: str, *, allow_missing: bool = True) -> Template:
    """Compile a kubectl JSONPath template; raise ``JSONPathError`` if it is malformed.

    With ``allow_missing``, a missing key yields no result instead of an error.
    """
    return Template(tuple(_Parser(text).template()), allow_missing)


def find(path: str, obj: Any) -> list[Any]:
    """Return the values at a JSONPath without braces, such as a printer column's ``.spec.x``.

    Returns an empty list if the path is malformed or does not match.
    """
    try:
        found = compile_template(f"{{{path if path[:1] in '.[$@' else '.' + path}}}").results(obj)
    except JSONPathError:
        return []
    return [value for values in found for value in values]


def relaxed(text: str) -> str:
    """Normalize kubectl's relaxed JSONPath syntax to ``{.x.y}``. The braces and the leading dot are optional."""
    match = _RELAXED.fullmatch(text)
    if match is None:
        raise JSONPathError(
            f"unexpected path string, expected a 'name1.name2' or '.name1.name2' or '{{name1.name2}}' or "
            f"'{{.name1.name2}}': {text}"
        )
    return f"{{.{match[1] or match[2]}}}"


def to_text(value: Any) -> str:
    """Format a JSONPath result as kubectl prints it: strings unquoted, floats as in Go, anything else as JSON."""
    if isinstance(value, str):
        return value
    if isinstance(value, float):
        return format_float(value)
    return orjson.dumps(value).decode()


def _render(pieces: tuple[_Piece, ...] | list[_Piece], obj: Any, missing: bool) -> Iterator[str]:
    for values in _results(pieces, obj, missing):
        yield " ".join(to_text(value) for value in values)


def _results(pieces: tuple[_Piece, ...] | list[_Piece], obj: Any, missing: bool) -> Iterator[list[Any]]:
    for piece in pieces:
        if isinstance(piece, _Range):
            for value in _evaluate(piece.path, obj, missing):
                yield from _results(piece.body, value, missing)
        else:
            yield _evaluate(piece, obj, missing)


def _evaluate(steps: list[Step], obj: Any, missing: bool) -> list[Any]:
    return _walk(steps, [obj], missing)


def _walk(steps: list[Step], values: list[Any], missing: bool) -> list[Any]:
    for step in steps:
        values = step(values, missing)
    return values


def _field(name: str) -> Step:
    def step(values: list[Any], missing: bool) -> list[Any]:
        found = [value[name] for value in values if isinstance(value, dict) and name in value]
        if not found and not missing:
            raise JSONPathError(f"{name} is not found")
        return found

    return step


def _constant(value: Any) -> Step:
    return lambda _values, _missing: [value]


def _wildcard(values: list[Any], _missing: bool) -> list[Any]:
    return [inner for value in values for inner in _inner(value)]


def _inner(value: Any) -> Iterable[Any]:
    if isinstance(value, dict):
        return value.values()
    return value if isinstance(value, list) else ()


def _descend(values: list[Any], _missing: bool) -> list[Any]:
    return [found for value in values for found in _containers(value, 0)]


def _containers(value: Any, depth: int) -> Iterator[Any]:
    """Yield every object and list in ``value`` that is not empty, itself first."""
    if depth > DEEPEST:
        raise JSONPathError(f"exceeded max depth of {DEEPEST}")
    if isinstance(value, (dict, list)) and value:
        yield value
        for inner in _inner(value):
            yield from _containers(inner, depth + 1)


def _slice(text: str) -> Step:
    match = _SLICE.fullmatch(text)
    if match is None or not text:
        raise JSONPathError(f"invalid array index {text}")
    first, colon, last, _, step_text = match.groups()
    step = int(step_text) if step_text else 1
    if step <= 0:
        raise JSONPathError("step must be > 0")

    def pick(value: Any) -> list[Any]:
        if value is None:
            return []
        if not isinstance(value, list):
            raise JSONPathError(f"{_go_name(value)} is not array or slice")
        start = _bound(first, 0, len(value))
        stop = _bound(last, len(value), len(value)) if colon else start + 1
        if start == stop:
            return []
        for position in (start, stop - 1):
            if not 0 <= position < len(value):
                raise JSONPathError(f"array index out of bounds: index {position}, length {len(value)}")
        if start > stop:
            raise JSONPathError(f"starting index {start} is greater than ending index {stop}")
        return value[start:stop:step]

    return lambda values, _missing: [item for value in values for item in pick(value)]


def _bound(text: str | None, otherwise: int, length: int) -> int:
    if not text:
        return otherwise
    return int(text) + (length if int(text) < 0 else 0)


def _go_name(value: Any) -> str:
    return "map[string]interface {}" if isinstance(value, dict) else type(value).__name__


def _union(parts: list[list[Step]]) -> Step:
    """Build the JSONPath union step. It applies each part to all values and concatenates the results."""
    return lambda values, missing: [found for part in parts for found in _walk(part, values, missing)]


def _filter(left: list[Step], compare: str, right: list[Step]) -> Step:
    if compare and compare not in _COMPARISONS:
        raise JSONPathError(f"unrecognized filter operator {compare}")

    def pick(value: Any) -> list[Any]:
        if not isinstance(value, (list, type(None))):
            raise JSONPathError(f"{value} is not array or slice and cannot be filtered")
        return [item for item in value or () if _passes(item, left, compare, right)]

    return lambda values, _missing: [item for value in values for item in pick(value)]


def _passes(item: Any, left: list[Step], compare: str, right: list[Step]) -> bool:
    lefts = _evaluate(left, item, True)
    if not compare or not lefts:
        return bool(lefts)
    rights = _evaluate(right, item, True)
    if not rights:
        return False
    if len(lefts) > 1 or len(rights) > 1:
        raise JSONPathError("can only compare one element at a time")
    one, other = lefts[0], rights[0]
    numbers = all(isinstance(side, (int, float)) and not isinstance(side, bool) for side in (one, other))
    if not numbers and type(one) is not type(other):
        raise JSONPathError("incompatible types for comparison")
    if compare not in {"==", "!="} and not numbers and not isinstance(one, str):
        raise JSONPathError("invalid type for comparison")
    return _COMPARISONS[compare](one, other)


class _Parser:
    """Reads a template from left to right."""

    def __init__(self, text: str, depth: int = 0) -> None:
        if depth > 20:
            raise JSONPathError("filters are nested too deeply")
        self._text = text
        self._at = 0
        self._depth = depth

    def template(self) -> list[_Piece]:
        top: list[_Piece] = []
        ranges: list[_Range] = []
        while self._at < len(self._text):
            here = ranges[-1].body if ranges else top
            start = self._text.find("{", self._at)
            literal = self._text[self._at : start if start >= 0 else len(self._text)]
            if literal:
                here.append([_constant(literal)])
            if start < 0:
                break
            self._at = start + 1
            self._expression(here, ranges)
        return top

    def _expression(self, here: list[_Piece], ranges: list[_Range]) -> None:
        self._space()
        word = self._word()
        if word == "range":
            loop = _Range(self.steps("}"))
            here.append(loop)
            ranges.append(loop)
            if len(ranges) > DEEPEST:
                raise JSONPathError("ranges are nested too deeply")
        elif word == "end":
            if not ranges:
                raise JSONPathError("not in range, nothing to end")
            self._space()
            ranges.pop()
        else:
            self._at -= len(word)
            here.append(self.steps("}"))
        if self._peek() != "}":
            raise JSONPathError("unclosed action")
        self._at += 1

    def steps(self, end: str) -> list[Step]:
        """Read steps up to ``end`` (not consumed) or the end of the text."""
        steps: list[Step] = []
        while (char := self._peek()) and char != end:
            found = self._step(char)
            if found[:1] == steps[-1:] == [_descend]:
                raise JSONPathError("invalid multiple recursive descent")
            steps += found
        return steps

    def _step(self, char: str) -> list[Step]:
        if char in " \t\r\n@$":
            self._at += 1
            return []
        if char in "\"'":
            return [_constant(self._quoted())]
        if char == ".":
            return self._dotted()
        if char == "[":
            return self._bracket()
        number = _NUMBER.match(self._text, self._at)
        if number is not None:
            self._at = number.end()
            return [_constant(float(number[0]) if number[1] else int(number[0]))]
        word = self._word()
        if word in {"true", "false"}:
            return [_constant(word == "true")]
        if word:
            raise JSONPathError(f"unrecognized identifier {word}")
        raise JSONPathError(f"unrecognized character in action: U+{ord(char):04X} '{char}'")

    def _dotted(self) -> list[Step]:
        self._at += 1
        if self._peek() == ".":
            self._at += 1
            if self._peek() and self._peek() not in _TERMINATORS:
                self._at -= 1  # the second dot also starts the field that follows
            return [_descend]
        start = self._at
        while (char := self._peek()) and char not in _TERMINATORS:
            self._at += 2 if char == "\\" else 1
        name = self._text[start : self._at].replace("\\", "")
        if not name:
            return []
        return [_wildcard] if name == "*" else [_field(name)]

    def _bracket(self) -> list[Step]:
        body = self._enclosed()
        if body.startswith("?(") and body.endswith(")"):
            return [self._filter(body[2:-1])]
        parts = [self._bracket_part(part.strip()) for part in _split(body)]
        return parts[0] if len(parts) == 1 else [_union(parts)]

    def _bracket_part(self, text: str) -> list[Step]:
        if text == "*":
            return [_wildcard]
        if len(text) >= 2 and text[0] in "\"'" and text[-1] == text[0]:
            # As upstream: a quoted key is itself a path, whose dots are escaped where they belong to a name.
            return _Parser(f".{text[1:-1]}", self._depth + 1).steps("")
        return [_slice(text)]

    def _enclosed(self) -> str:
        """Consume a ``[...]`` expression and return its content, which may contain quotes and nested brackets."""
        start, depth = self._at + 1, 0
        while char := self._peek():
            if char in "\"'":
                self._quoted()
                continue
            depth += (char == "[") - (char == "]")
            self._at += 1
            if depth == 0:
                return self._text[start : self._at - 1].strip()
        raise JSONPathError("unterminated array")

    def _filter(self, body: str) -> Step:
        left, compare, right = _split_comparison(body)
        sides = [_Parser(side.strip(), self._depth + 1).steps("") for side in (left, right)]
        return _filter(sides[0], compare, sides[1])

    def _quoted(self) -> str:
        mark, out = self._text[self._at], []
        self._at += 1
        while (char := self._peek()) != mark:
            if not char:
                raise JSONPathError("unterminated quoted string")
            if char == "\\":
                self._at += 1
                escaped = self._peek()
                out.append(_ESCAPES.get(escaped, f"\\{escaped}"))
            else:
                out.append(char)
            self._at += 1
        self._at += 1
        return "".join(out)

    def _word(self) -> str:
        match = _WORD.match(self._text, self._at)
        self._at = match.end() if match else self._at
        return match[0] if match else ""

    def _space(self) -> None:
        while self._peek() and self._peek() in " \t\r\n":
            self._at += 1

    def _peek(self) -> str:
        return self._text[self._at : self._at + 1]


def _split(text: str) -> list[str]:
    """Split a union at commas outside of quotes."""
    return [part for part in re.split(r""",(?=(?:[^'"]|'[^']*'|"[^"]*")*$)""", text) if part] or [""]


_OPERATOR = re.compile(r"""(?:[^'"!<>=]|'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*")*?([!<>=]+)""")


def _split_comparison(text: str) -> tuple[str, str, str]:
    match = _OPERATOR.match(text)
    if match is None:
        return text, "", ""
    return text[: match.start(1)], match[1], text[match.end(1) :]
