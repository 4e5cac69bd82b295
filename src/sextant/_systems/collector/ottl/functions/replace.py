"""The editors that replace what matches a glob or a regular expression."""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.editors import setter
from sextant._systems.collector.ottl.signature import (
    FUNCTION,
    MAP_TARGET,
    PATTERN,
    STRING,
    TARGET,
    Environment,
    Functions,
    Type,
    declare_builder,
    one_of,
    optional,
)
from sextant._systems.collector.ottl.values import Map, Value

REPLACING: Final[Functions] = {}
_SPECIAL: Final = frozenset("\\.+*?()|[]{}^$")


@lru_cache(maxsize=1024)
def glob(pattern: str) -> Regex:
    """Compile a glob in upstream's gobwas/glob syntax: ``*``, ``?``, ``[a-z]`` and ``{a,b}``."""
    pieces: list[str] = []
    depth, position = 0, 0
    while position < len(pattern):
        char = pattern[position]
        if char == "[":
            end = pattern.find("]", position + 1)
            if end < 0:
                raise EvalError(f"the pattern supplied is not a valid pattern: {pattern}")
            inner = pattern[position + 1 : end]
            pieces.append("[" + (f"^{inner[1:]}" if inner.startswith("!") else inner) + "]")
            position = end + 1
            continue
        if char == "\\" and position + 1 < len(pattern):
            position += 1
            pieces.append(_escaped(pattern[position]))
        elif char in {"{", "}"}:
            depth += 1 if char == "{" else -1
            pieces.append("(?:" if char == "{" else ")")
        else:
            pieces.append({"*": ".*", "?": "."}.get(char) or ("|" if char == "," and depth else _escaped(char)))
        position += 1
    return Regex("".join(pieces), dot_takes_newline=True)


def _escaped(char: str) -> str:
    return f"\\{char}" if char in _SPECIAL else char


def _glob(value: Value) -> Regex:
    return glob(STRING.convert(value))


def _format(value: Value) -> str | None:
    text = value
    if text is not None and (not isinstance(text, str) or text.count("%s") != 1 or text.count("%") != 1):
        raise EvalError("replacementFormat must be format string containing a single %s and no other format specifiers")
    return text


GLOB: Final = Type(_glob, is_strict=True)
FORMAT: Final = Type(_format)
_OPTIONS: Final = (("function", optional(FUNCTION), None), ("replacement_format", FORMAT, None))
type Replace = Callable[[Context, str], str | None]


def replace_whole(pattern: Expression, replacement: Expression, function: Expression, format_: Expression) -> Replace:
    """Return a function that replaces a whole string if it matches, and otherwise returns None."""
    call = function.constant

    def replace(context: Context, text: str) -> str | None:
        if not pattern.get(context).fullmatch(text):
            return None
        new = replacement.get(context)
        if call is None:
            return str(new)
        return _formatted(_string(call(context, new)), format_.get(context))

    return replace


def fixed_replacer(
    pattern: Expression, replacement: Expression, function: Expression
) -> Callable[[str], str | None] | None:
    """Return ``replace_parts`` as a function of the string alone, if the arguments are constants without a function."""
    if function.constant is not None or not pattern.is_constant or not replacement.is_constant:
        return None
    regex: Regex = pattern.constant
    return regex.replacer(replacement.constant)


def replace_parts(pattern: Expression, replacement: Expression, function: Expression, format_: Expression) -> Replace:
    """Return a function that replaces every match in a string, and returns None if there is none."""
    call = function.constant
    if (fixed := fixed_replacer(pattern, replacement, function)) is not None:
        return lambda _, text: fixed(text)

    def replace(context: Context, text: str) -> str | None:
        regex, template = pattern.get(context), replacement.get(context)
        if not regex.search(text):
            return None
        if call is None:
            return str(regex.replace_all(text, template))
        around = format_.get(context)
        return str(regex.replace_all(text, template, lambda new: _formatted(_string(call(context, new)), around)))

    return replace


def _formatted(text: str, format_: str | None) -> str:
    return text if format_ is None else format_.replace("%s", text)


def _string(value: Value) -> str:
    if not isinstance(value, str):
        raise EvalError("the replacement value must be a string")
    return value


def _strings(attributes: Map) -> Iterator[Value]:
    return (pair.value for pair in attributes if pair.value.WhichOneof("value") == "string_value")


def _edit_one(target: Expression, replace: Replace) -> Getter:
    change = setter(target)

    def run(context: Context) -> None:
        text = target.get(context)
        if isinstance(text, str) and (new := replace(context, text)) is not None:
            change(context, new)

    return run


@declare_builder(REPLACING, "replace_match", ("target", TARGET), ("pattern", GLOB), ("replacement", STRING), *_OPTIONS)
def build_replace_match(_: Environment, target: Expression, *how: Expression) -> Getter:
    return _edit_one(target, replace_whole(*how))


@declare_builder(
    REPLACING, "replace_pattern", ("target", TARGET), ("regex", PATTERN), ("replacement", STRING), *_OPTIONS
)
def build_replace_pattern(_: Environment, target: Expression, *how: Expression) -> Getter:
    return _edit_one(target, replace_parts(*how))


@declare_builder(
    REPLACING, "replace_all_matches", ("target", MAP_TARGET), ("pattern", GLOB), ("replacement", STRING), *_OPTIONS
)
def build_replace_all_matches(_: Environment, target: Expression, *how: Expression) -> Getter:
    replace = replace_whole(*how)

    def run(context: Context) -> None:
        for value in _strings(target.get(context)):
            new = replace(context, value.string_value)
            if new is not None:
                value.string_value = new

    return run


@declare_builder(
    REPLACING,
    "replace_all_patterns",
    ("target", MAP_TARGET),
    ("mode", one_of("mode", "key", "value")),
    ("regex", PATTERN),
    ("replacement", STRING),
    *_OPTIONS,
)
def build_replace_all_patterns(_: Environment, target: Expression, mode: Expression, *how: Expression) -> Getter:
    replace = replace_parts(*how)

    def run(context: Context) -> None:
        attributes = target.get(context)
        if mode.get(context) == "value":
            for value in _strings(attributes):
                new = replace(context, value.string_value)
                if new is not None:
                    value.string_value = new
            return
        for pair in attributes:
            if (new_key := replace(context, pair.key)) is not None:
                pair.key = new_key
        attributes.replace(list({pair.key: pair for pair in attributes}.values()))

    return run
