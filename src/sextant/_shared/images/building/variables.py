"""Variables in a Dockerfile's instructions. Upstream counterpart: BuildKit's ``frontend/dockerfile/shell``."""

import json
import re
from collections.abc import Callable, Mapping

from sextant._shared.images.building.references import VARIABLE, rewrite_references
from sextant._shared.images.errors import InvalidArgumentError

EXPANDING = frozenset({"ADD", "ARG", "COPY", "ENV", "EXPOSE", "LABEL", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR"})
"""The instructions whose variables the builder expands, and not a shell."""
MAX_EXPANSION = 2 << 20
"""The most characters that variables may expand to. Linux gives a program no larger environment by default."""
_SPECIAL = re.compile(r"[^\w@%+=:,./~-]")


class ExpansionError(InvalidArgumentError):
    """Variables expand to more than ``MAX_EXPANSION`` characters."""


def check_expansion(size: int) -> None:
    if size > MAX_EXPANSION:
        raise ExpansionError(f"the variables expand to more than {MAX_EXPANSION >> 20} MiB")


def expand(text: str, variables: Mapping[str, str], *, keep: bool = False) -> str:
    """Expand ``$NAME`` and ``${NAME}``, the latter with any of BuildKit's modifiers, in Dockerfile text.

    A name missing from ``variables`` counts as unset or, with ``keep``, is left as written.
    """
    size = 0

    def value(match: re.Match[str]) -> str:
        nonlocal size
        if keep and (match["bare"] or match["name"]) not in variables:
            return match[0]
        result = _value_of(match, variables, lambda word: expand(word, variables, keep=keep))
        size += len(result)
        check_expansion(size)
        return result

    return VARIABLE.sub(value, text)


def evaluate(word: str, variables: Mapping[str, str], escape: str = "\\") -> str:
    """Return the value of a word in ``ARG`` or ``ENV``: with variables expanded, and without quotes and escapes."""
    tokens = re.compile(rf"{re.escape(escape)}.|{VARIABLE.pattern}|'[^']*'|.", re.DOTALL)
    pieces = []
    size = position = 0
    is_quoted = False
    while token := tokens.match(word, position):
        piece, position = token[0], token.end()
        if piece == '"':
            piece, is_quoted = "", not is_quoted
        elif piece[0] == "'" and is_quoted:
            piece, position = "'", token.start() + 1
        elif piece[0] == "'":
            piece = piece[1:-1]
        elif piece[0] == escape and (not is_quoted or piece[1:] in ('"', "$", escape)):
            piece = piece[1:]
        elif token["modifier"] and token["modifier"][0] in "#%/":  # a pattern keeps its escapes
            piece = expand(piece, variables)
        elif token["bare"] or token["name"]:
            piece = _value_of(token, variables, lambda inner: evaluate(inner, variables, escape))
        pieces.append(piece)
        size += len(piece)
        check_expansion(size)
    return "".join(pieces)


def escaped(text: str) -> str:
    """Return a word whose value is ``text``."""
    return _SPECIAL.sub(r"\\\g<0>", text)


def _value_of(reference: re.Match[str], variables: Mapping[str, str], expand_word: Callable[[str], str]) -> str:
    name, modifier = reference["bare"] or reference["name"], reference["modifier"] or "?"
    current, word = variables.get(name, ""), expand_word(reference["word"] or "")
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


def with_colon_modifiers(text: str, variables: Mapping[str, str], *, is_json: bool = False) -> str:
    """Return text that expands alike with only ``:-``, ``:+`` and ``:?``, the modifiers that buildah 1.28 knows.

    ``is_json`` says that the text is a JSON array. A pattern whose result has several lines stays as written.
    """

    def rewrite(match: re.Match[str]) -> str:
        name, modifier, word = match["name"], match["modifier"], match["word"]
        if not modifier:
            return match[0]
        word = with_colon_modifiers(word, variables, is_json=is_json)
        if modifier[0] == ":":
            return f"${{{name}{modifier}{word}}}"
        if modifier == "+":
            return f"${{{name}:{'-' if variables.get(name) == '' else '+'}{word}}}"
        if modifier in ("-", "?"):
            return f"${{{name}}}" if name in variables else f"${{{name}:{modifier}{word}}}"
        result = escaped(expand(match[0], variables))
        if "\n" in result:
            return match[0]
        if is_json:
            result = json.dumps(result, ensure_ascii=False)[1:-1]
        return f"${{{name}:+{result}}}"

    return rewrite_references(text, rewrite)


def _pattern_parts(pattern: str, *, is_greedy: bool) -> list[str]:
    """Return a regular expression for each part of a pattern, in which only ``*`` and ``?`` are special."""
    wildcards = {"*": ".*" if is_greedy else ".*?", "?": "."}
    parts = re.findall(r"\\.|\*+|.", pattern, re.DOTALL)
    return [wildcards.get(part[0]) or re.escape(part[-1]) for part in parts]


def _trimmed(value: str, modifier: str, pattern: str) -> str:
    """Remove a prefix (``#``) or suffix (``%``): the shortest that matches, or the longest if the sign is doubled."""
    direction = 1 if modifier[0] == "#" else -1  # a suffix is a prefix of the reversed text
    parts = _pattern_parts(pattern, is_greedy=bool(modifier[1:]))
    text = value[::direction]
    prefix = re.match("".join(parts[::direction]), text, re.DOTALL)
    return text[prefix.end() :][::direction] if prefix else value


def _replaced(value: str, word: str, *, is_global: bool) -> str:
    """Replace the first or each longest match of a pattern; ``word`` is ``PATTERN/REPLACEMENT``."""
    pattern, replacement, *_ = *re.split(r"(?<!\\)/", word, maxsplit=1), ""
    if not pattern:
        return value
    expression = "(?=.)" + "".join(_pattern_parts(pattern, is_greedy=True))
    pieces = re.split(expression, value, maxsplit=0 if is_global else 1, flags=re.DOTALL)
    check_expansion(len(replacement) * (len(pieces) - 1))
    return replacement.join(pieces)
