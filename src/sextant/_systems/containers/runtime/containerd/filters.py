"""containerd's filter syntax, as in ``name~=alpine,labels."example.com/tier"==web``.

A filter is a list of selectors, all of which must match. A selector is a field path, alone to ask whether the field is
set, or followed by ``==``, ``!=`` or ``~=`` and a value. Of several filters, one must match.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.go.quoting import unquote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.containers.runtime.errors import InvalidArgumentError

_QUOTED = r'"(?:[^"\\\n]|\\.)*"'
_BARE = r'[^\s,."/|=!~][^\s,]*'
_FIELD = re.compile(rf"\s*([A-Za-z0-9_]+|{_QUOTED})")
_OPERATOR = re.compile(r"\s*([=!~]=)")
_VALUE = re.compile(rf"\s*({_QUOTED}|{_BARE})")
_PATTERN = re.compile(rf"\s*({_QUOTED}|/(?:[^/\\\n]|\\.)*/|\|(?:[^|\\\n]|\\.)*\||{_BARE})")
_MAPS = ("labels", "annotations", "exports")


class _Selector(NamedTuple):
    path: list[str]
    accepts: Callable[[str], bool]


def matcher(filters: Sequence[str]) -> Callable[[JSONMapping], bool]:
    """Return a function that tells whether a message passes ``filters``, or raise ``InvalidArgumentError``."""
    parsed = [_Parser(text).selectors() for text in filters or [""]]
    return lambda message: any(
        all(accepts(_field(message, path)) for path, accepts in selectors) for selectors in parsed
    )


def select(messages: Iterable[JSONObject], filters: Sequence[str]) -> list[JSONObject]:
    return list(filter(matcher(filters), messages))


def _field(message: JSONMapping, path: Sequence[str]) -> str:
    """Return the text of the scalar at ``path``, or "". ``container_id`` names the field ``containerId``."""
    value: Any = message
    for depth, name in enumerate(path, 1):
        if not isinstance(value, dict):
            return ""
        value = next((item for key, item in value.items() if key.lower() == name.replace("_", "")), None)
        if name in _MAPS and value:
            return str(value.get(".".join(path[depth:]), ""))
    if isinstance(value, int):
        return str(value).lower()
    return value if isinstance(value, str) else ""


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text
        self._position = 0

    def selectors(self) -> list[_Selector]:
        found = [self._selector()] if self._text else []
        while self._skip(","):
            found.append(self._selector())
        if self._position < len(self._text):
            raise self._error("unexpected input")
        return found

    def _selector(self) -> _Selector:
        path = [self._take(_FIELD, "field or quoted")]
        while self._skip("."):
            path.append(self._take(_FIELD, "field or quoted"))
        if self._text[self._position : self._position + 1] in ("", ","):
            return _Selector(path, bool)
        operator = self._take(_OPERATOR, 'an operator ("=="|"!="|"~=")')
        value = self._take(_PATTERN if operator == "~=" else _VALUE, "value or quoted")
        if operator != "~=":
            return _Selector(path, value.__eq__ if operator == "==" else value.__ne__)
        try:
            pattern = Regex(value)
        except PatternError as problem:
            raise self._error(str(problem)) from problem
        return _Selector(path, lambda text: bool(pattern.search(text)))

    def _skip(self, separator: str) -> bool:
        is_next = self._text.startswith(separator, self._position)
        self._position += is_next
        return is_next

    def _take(self, token: re.Pattern[str], expected: str) -> str:
        found = token.match(self._text, self._position)
        if found is None:
            raise self._error(f"expected {expected}")
        try:
            text = _unquoted(found[1])
        except ValueError as problem:
            raise self._error(f"unquoting failed: {problem}") from problem
        self._position = found.end()
        return text

    def _error(self, reason: str) -> InvalidArgumentError:
        before, rest = self._text[: self._position], self._text[self._position :]
        place = f"{before} >|{rest[0]}|< {rest[1:]}" if rest else before
        return InvalidArgumentError(f"filters: parse error: [{place}]: {reason}")


def _unquoted(token: str) -> str:
    mark = token[0]
    if mark not in "/|":
        return unquote(token) if mark == '"' else token
    requoted = {f"\\{mark}": mark, '"': '\\"'}
    body = re.sub(r'\\.|"', lambda found: requoted.get(found[0], found[0]), token[1:-1])
    return unquote(f'"{body}"')
