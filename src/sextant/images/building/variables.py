"""Variables in a Dockerfile's instructions. Upstream counterpart: BuildKit's ``frontend/dockerfile/shell``."""

import fnmatch
import re
from collections.abc import Mapping

from sextant.images.building._references import VARIABLE, rewrite_references

_PLAIN = re.compile(r"[\w@%+=:,./~-]*")


def expand(text: str, variables: Mapping[str, str], *, keep: bool = False) -> str:
    """Expand ``$NAME`` and ``${NAME}``, the latter with any of BuildKit's modifiers, in Dockerfile text.

    A name missing from ``variables`` counts as unset or, with ``keep``, is left as written.
    """

    def value(match: re.Match[str]) -> str:
        name, modifier = match["bare"] or match["name"], match["modifier"] or "?"
        if keep and name not in variables:
            return match[0]
        current, word = variables.get(name, ""), expand(match["word"] or "", variables, keep=keep)
        is_set = bool(current) if modifier[0] == ":" else name in variables
        match modifier[-1]:
            case "?":  # the builder reports that it is unset
                return current
            case "-":
                return current if is_set else word
            case "+":
                return word if is_set else ""
            case "/":
                return _replaced(current, word, is_global=modifier == "//")
        return _trimmed(current, modifier, word)

    return VARIABLE.sub(value, text)


def with_colon_modifiers(text: str, variables: Mapping[str, str]) -> str:
    """Return text that expands alike with only ``:-``, ``:+`` and ``:?``, the modifiers that buildah 1.28 knows.

    A pattern whose result would need quoting stays as written.
    """

    def rewrite(match: re.Match[str]) -> str:
        name, modifier, word = match["name"], match["modifier"], match["word"]
        if not modifier or modifier[0] == ":":
            return match[0]
        if modifier == "+":
            return f"${{{name}:{'-' if variables.get(name) == '' else '+'}{word}}}"
        if modifier in ("-", "?"):
            return f"${{{name}}}" if name in variables else f"${{{name}:{modifier}{word}}}"
        result = expand(match[0], variables)
        return f"${{{name}:+{result}}}" if _PLAIN.fullmatch(result) else match[0]

    return rewrite_references(text, rewrite)


def _matches(text: str, pattern: str) -> bool:
    """Whether text matches a pattern, in which only ``*`` and ``?`` are special."""
    literal = re.sub(r"\\(.)|\[", lambda match: f"[{match[1] or '['}]", pattern)
    return fnmatch.fnmatchcase(text, literal)


def _trimmed(value: str, modifier: str, pattern: str) -> str:
    """Remove a prefix (``#``) or suffix (``%``): the shortest that matches, or the longest if the sign is doubled."""
    cuts = range(len(value) + 1)
    splits = [(value[:cut], value[cut:]) if modifier[0] == "#" else (value[cut:], value[:cut]) for cut in cuts]
    rests = [rest for removed, rest in splits if _matches(removed, pattern)]
    return (min if modifier[1:] else max)(rests, key=len, default=value)


def _replaced(value: str, word: str, *, is_global: bool) -> str:
    """Replace the first or each longest match of a pattern; ``word`` is ``PATTERN/REPLACEMENT``."""
    pattern, replacement, *_ = *re.split(r"(?<!\\)/", word, maxsplit=1), ""
    result, start = "", 0
    while start < len(value):
        end = next((end for end in range(len(value), start, -1) if _matches(value[start:end], pattern)), 0)
        result, start = (result + replacement, end) if end else (result + value[start], start + 1)
        if end and not is_global:
            break
    return result + value[start:]
