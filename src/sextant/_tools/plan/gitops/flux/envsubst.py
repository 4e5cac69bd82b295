"""The ``${NAME}`` expressions of a Kustomization's ``postBuild``, as in ``fluxcd/pkg/envsubst``.

They look like Bash's, but ``$NAME`` is plain text, ``$$`` is a dollar sign, and ``:+`` and ``:?`` act like ``:-``.
"""

import re
from collections.abc import Callable
from fnmatch import fnmatchcase

from sextant._tools.plan.gitops.model import RenderError

type Lookup = Callable[[str, bool], str]
"""Returns a variable's value. It is told whether the expression has a default."""

_MAX_DEPTH = 32
_MAX_CHARACTERS = 16 << 20
_TEXT = re.compile(r"(?:\$\$|\$(?!\{)|[^$]+)*+")
_HEAD = re.compile(r"\$\{(#?)(\w+)(:[-=?+]?|=|[,^]{1,2}|/[/#%]?|##?|%%?|)")
_WORD = re.compile(r"(?:\$(?!\{)|[^$}])+")
_OFFSET = re.compile(r"(?:\$(?!\{)|[^$:}])+")
_SEARCHED = re.compile(r"(?:\\[/\\]|\$\$|\$(?!\{)|[^$/])+")
_REPLACEMENT = re.compile(r"(?:\$\$|\$(?!\{)|[^$}])+")
_ESCAPE = re.compile(r"\\([/\\])|\$(\$)")
_COLONS = re.compile(r":+")
_SLASHES = re.compile(r"/+")
_END = re.compile(r"\}")
_DEFAULTS = ("=", ":=", ":-", ":?", ":+")
_CASES: dict[str, Callable[[str], str]] = {
    ",": lambda text: text[:1].lower() + text[1:],
    "^": lambda text: text[:1].upper() + text[1:],
    ",,": str.lower,
    "^^": str.upper,
}


def substitute(text: str, lookup: Lookup) -> str:
    """Replace the expressions in ``text``. Raises RenderError if one is malformed."""
    return _Evaluator(text, lookup).run()


class _Evaluator:
    def __init__(self, text: str, lookup: Lookup) -> None:
        self._text = text
        self._lookup = lookup
        self._position = 0

    def run(self) -> str:
        pieces = []
        size = 0
        while True:
            pieces.append(self._take(_TEXT)[0].replace("$$", "$"))
            if self._position == len(self._text):
                return "".join(pieces)
            pieces.append(self._expression(0))
            size += len(pieces[-1])
            _check_size(size)

    def _take(self, pattern: re.Pattern[str]) -> re.Match[str]:
        if not (match := pattern.match(self._text, self._position)):
            raise RenderError("a ${...} expression is malformed; write $${...} to keep it as text")
        self._position = match.end()
        return match

    def _is_at(self, text: str) -> bool:
        return self._text.startswith(text, self._position)

    def _expression(self, depth: int) -> str:
        if depth > _MAX_DEPTH:
            raise RenderError(f"variables are nested more than {_MAX_DEPTH} deep")
        head = self._take(_HEAD)
        wants_length, name, operator = head.groups()
        value = self._lookup(name, operator in _DEFAULTS)
        if wants_length:
            self._position = head.end(2)
            value = str(len(value.encode()))
        else:
            value = self._operate(operator, value, depth + 1)
        self._take(_END)
        return value

    def _operate(self, operator: str, value: str, depth: int) -> str:
        if operator in _DEFAULTS:
            default = ""
            while not self._is_at("}"):
                default += self._argument(_WORD, depth)
                _check_size(len(default))
            return value or default
        if operator == ":":
            bounds = [self._argument(_OFFSET, depth)]
            if not self._is_at("}"):
                self._take(_COLONS)
                bounds.append(self._argument(_WORD, depth))
            return _substring(value, bounds)
        if operator.startswith("/"):
            old = self._argument(_SEARCHED, depth)
            self._take(_SLASHES)
            new = None if self._is_at("}") else self._argument(_REPLACEMENT, depth)
            return _replaced(value, operator, old, new)
        if operator.startswith(("#", "%")):
            pattern = self._argument(_WORD, depth)
            step = 1 if operator[0] == "#" else -1
            return _without_prefix(value[::step], pattern[::step], is_greedy=len(operator) > 1)[::step]
        return _CASES.get(operator, str)(value)

    def _argument(self, pattern: re.Pattern[str], depth: int) -> str:
        if self._is_at("${"):
            return self._expression(depth)
        text = self._take(pattern)[0]
        return _ESCAPE.sub(r"\1\2", text) if pattern in {_SEARCHED, _REPLACEMENT} else text


def _check_size(characters: int) -> None:
    if characters > _MAX_CHARACTERS:
        raise RenderError(f"variables expand to more than {_MAX_CHARACTERS >> 20} MiB")


def _substring(value: str, bounds: list[str]) -> str:
    if not all(re.fullmatch(r"[-+]?[0-9]{1,18}", bound) for bound in bounds):
        return value
    rest = value.encode()[int(bounds[0]) :]
    length = int(bounds[1]) if bounds[1:] else len(rest)
    if length < 0:
        raise RenderError("a substring has a negative length")
    return rest[:length].decode(errors="replace")


def _replaced(value: str, operator: str, old: str, new: str | None) -> str:
    if operator in {"/", "//"}:
        count = 1 if operator == "/" else value.count(old)
        _check_size(count * len(new or ""))
        return value.replace(old, new or "", count)
    if new is not None and operator == "/#" and value.startswith(old):
        return new + value.removeprefix(old)
    if new is not None and operator == "/%" and value.endswith(old):
        return value.removesuffix(old) + new
    return value


def _without_prefix(value: str, pattern: str, *, is_greedy: bool) -> str:
    pattern = re.sub(r"\\(.)", r"[\1]", pattern.replace("[^", "[!"))
    lengths = range(len(value), 0, -1) if is_greedy else range(1, len(value) + 1)
    return next((value[length:] for length in lengths if fnmatchcase(value[:length], pattern)), value)
