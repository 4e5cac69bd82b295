"""Makes a path's regular expression read percent-encoding, as nginx matches the decoded path and Envoy does not.

Each atom of the expression, which is a character, an escape or a class, gains the encodings of the characters that it
matches: ``/[@:]me`` becomes ``/(?:[@:]|%(?i:3[a]|4[0]))me``. Envoy has decoded the unreserved characters already.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from itertools import groupby
from typing import Final
from urllib.parse import quote

from sextant._shared.foundation.formats.regex import Regex

SLASHES: Final = "(?:(?:/|%2[fF])+)"
# \Qa.b\E
_QUOTED_OR_ESCAPE: Final = re.compile(r"\\Q(.*?)(?:\\E|$)|\\.", re.DOTALL)
# (?P<id>[^/]{1,8})\x40.* has the atoms [^/] and \x40
_TOKEN: Final = re.compile(
    r"\(\?P?<\w+>|\(\?[a-zA-Z-]*[:)]|\{\d+(?:,\d*)?\}|\.[*+]|[()|*+?^$]|\\[ABbz]"
    r"|(?P<atom>\[\^?\]?(?:\[:\^?\w+:\]|\\.|[^]\\])*\]|\\[pPx]\{[^}]*\}|\\[pP].|\\x..|\\[0-7]{1,3}|\\.|.)",
    re.DOTALL,
)
_ASCII: Final = tuple(map(chr, range(128)))
_NOT_ASCII: Final = "(?:(?i:%[89a-f][0-9a-f])+)"


def widened(pattern: str) -> str:
    """Return an expression that also matches each path that a valid ``pattern`` matches once it is decoded."""
    return _TOKEN.sub(lambda token: _widened(token[0]) if token["atom"] else token[0], _unquoted(pattern))


def narrowed(pattern: str) -> str:
    """Return a valid ``pattern`` in which a class such as ``[^@]`` excludes ``%40`` too."""
    return _TOKEN.sub(lambda token: _narrowed(token[0]) if token["atom"] else token[0], _unquoted(pattern))


def _unquoted(pattern: str) -> str:
    return _QUOTED_OR_ESCAPE.sub(lambda match: match[0] if match[1] is None else re.escape(match[1]), pattern)


@lru_cache(maxsize=1024)
def _widened(atom: str) -> str:
    if atom in ("/", r"\/"):
        return SLASHES
    if len(atom) == 1 and not atom.isascii():
        return f"(?:{atom}|(?i:{quote(atom)}))"
    matches = Regex(atom).fullmatch
    spellings = _encodings(filter(matches, _ASCII))
    if matches("é") or not atom.isascii() or re.search(r"\\[pPx]", atom):
        spellings.append(_NOT_ASCII)
    if matches("/"):
        spellings.append(SLASHES)
    return f"(?:{'|'.join((atom, *spellings))})" if spellings else atom


@lru_cache(maxsize=1024)
def _narrowed(atom: str) -> str:
    if not (atom.isascii() and atom.startswith(("[^", r"\S"))):
        return atom
    matches = Regex(atom).fullmatch
    if not (matches("%") and matches("é")):
        return atom
    excluded = "".join(rf"\x{ord(character):02x}" for character in _ASCII if not matches(character))
    return f"(?:{'|'.join((f'[^%{excluded}]', *_encodings(filter(matches, _ASCII)), _NOT_ASCII))})"


def _encodings(characters: Iterable[str]) -> list[str]:
    """Return an expression for the encodings of the reserved ones among sorted ``characters``, if there are any."""
    codes = (f"{ord(character):02x}" for character in characters if quote(character, safe="") != character)
    rows = [f"{high}[{''.join(code[1] for code in row)}]" for high, row in groupby(codes, key=lambda code: code[0])]
    return [f"%(?i:{'|'.join(rows)})"] if rows else []
