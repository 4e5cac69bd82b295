"""Grok patterns: regular expressions composed of named subpatterns."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.grok_patterns import PATTERNS
from sextant._systems.collector.ottl.signature import BOOL, STRING, Environment, Functions, declare_builder, list_of
from sextant._systems.collector.ottl.values import Value

GROK: Final[Functions] = {}
MAX_LENGTH: Final = 200_000
_TYPES: Final = {"int": int, "long": int, "float": float, "double": float, "bool": bool, "boolean": bool}


@dataclass(frozen=True, slots=True)
class Grok:
    """A compiled Grok pattern.

    Its groups are numbered, because Grok names may be invalid as regular expression group names.
    """

    regex: Regex
    names: dict[str, tuple[str, str]]

    def extract(self, text: str) -> dict[str, Value]:
        found = self.regex.named_groups(text)
        if found is None:
            return {}
        result: dict[str, Value] = {}
        for group, value in found.items():
            name, kind = self.names.get(group, (group, ""))
            if value and name not in result:
                result[name] = _typed(value, kind)
        return result


def _typed(text: str, kind: str) -> Value:
    try:
        if kind in {"bool", "boolean"}:
            return text.lower() == "true"
        return _TYPES[kind](text) if kind in _TYPES else text
    except ValueError as error:
        raise EvalError(f"could not convert {text} to {kind}") from error


class _Expansion:
    def __init__(self, definitions: Mapping[str, str], *, only_named: bool) -> None:
        self._definitions = definitions
        self._only_named = only_named
        self.names: dict[str, tuple[str, str]] = {}

    def expand(self, pattern: str, open_names: tuple[str, ...] = ()) -> str:
        pieces: list[str] = []
        position = 0
        while (start := pattern.find("%{", position)) >= 0:
            end = pattern.find("}", start)
            if end < 0:
                break
            pieces += (pattern[position:start], self._reference(pattern[start + 2 : end], open_names))
            if sum(map(len, pieces)) > MAX_LENGTH:
                raise EvalError(f"grok pattern is longer than {MAX_LENGTH} characters when put together")
            position = end + 1
        return "".join((*pieces, pattern[position:]))

    def _reference(self, reference: str, open_names: tuple[str, ...]) -> str:
        syntax, _, rest = reference.partition(":")
        name, _, kind = rest.partition(":")
        if syntax not in self._definitions:
            raise EvalError(f"unsupported pattern: {syntax}")
        if syntax in open_names:
            raise EvalError(f"grok pattern {syntax} refers to itself")
        inner = self.expand(self._definitions[syntax], (*open_names, syntax))
        if not name and self._only_named:
            return f"(?:{inner})"
        group = f"g{len(self.names)}"
        self.names[group] = (name or syntax, kind)
        return f"(?P<{group}>{inner})"


@lru_cache(maxsize=256)
def compile_grok(pattern: str, definitions: tuple[str, ...], *, only_named: bool) -> Grok:
    known = dict(PATTERNS)
    for definition in definitions:
        name, found, value = definition.partition("=")
        if not found or not name:
            raise EvalError(
                f"pattern supplied to ExtractGrokPatterns at index 0 has incorrect format, expecting "
                f"PATTERNNAME=pattern definition: {definition}"
            )
        known[name] = value
    expansion = _Expansion(known, only_named=only_named)
    text = expansion.expand(pattern)
    if only_named and not expansion.names and "(?P<" not in text:
        raise EvalError("at least 1 named capture group must be supplied in the given regex")
    try:
        return Grok(Regex(text), expansion.names)
    except PatternError as error:
        raise EvalError(f"the pattern supplied to ExtractGrokPatterns is not a valid pattern: {error}") from error


@declare_builder(
    GROK,
    "ExtractGrokPatterns",
    ("target", STRING),
    ("pattern", STRING),
    ("named_captures_only", BOOL, False),
    ("pattern_definitions", list_of(STRING), []),
)
def build_extract_grok_patterns(
    _: Environment, target: Expression, pattern: Expression, named_captures_only: Expression, definitions: Expression
) -> Getter:
    def compiled(context: Context) -> Grok:
        only_named = named_captures_only.get(context)
        return compile_grok(pattern.get(context), tuple(definitions.get(context)), only_named=only_named)

    if pattern.is_constant and named_captures_only.is_constant and definitions.is_constant:
        compile_grok(pattern.constant, tuple(definitions.constant), only_named=named_captures_only.constant)
    return lambda context: compiled(context).extract(target.get(context))
