"""Scanning of number, duration and string literals."""

import re
from typing import Final

from sextant._systems.prometheus.promql.syntax.text import unescape

_DIGITS: Final = "0123456789"
_HEX_DIGITS: Final = "0123456789abcdefABCDEF"
_PLAIN_TEXT: Final = re.compile(r"""(?:[^"'\\\n]+|\\\\){1,256}""")
"""Matches text that is valid in any quoted string and does not end it."""


class Scanner:
    """A cursor in the query text. On failure, the text consumed so far appears in the error message."""

    def __init__(self, text: str, at: int) -> None:
        self._text = text
        self.at = at

    def _is(self, chars: str) -> bool:
        return self.at < len(self._text) and self._text[self.at] in chars

    def _accept(self, chars: str) -> bool:
        found = self._is(chars)
        self.at += found
        return found

    def _run(self, chars: str) -> None:
        while self._accept(chars):
            pass

    def _is_in_word(self) -> bool:
        char = self._text[self.at : self.at + 1]
        return char.isascii() and (char.isalnum() or char == "_")

    def number(self) -> bool:
        """Consume a number without fully validating it, and return whether it is well-formed so far."""
        start, digits = self.at, _DIGITS
        if self._accept("0") and self._accept("xX"):
            self._accept("_")
            digits = _HEX_DIGITS
        self._accept(".")
        self._accept(digits)
        has_point = has_exponent = False
        while self._is(f"{digits}._eE"):
            if (has_point and self._accept(".")) or (has_exponent and self._accept("eE")):
                return False
            if self._accept("."):
                has_point = True
                if self._accept("_.") or digits is _HEX_DIGITS:
                    return False
            elif self._accept("eE"):
                has_exponent = True
                self._accept("+-")
                if self._accept("._eE") or self.at >= len(self._text):
                    return False
            elif self._accept("_"):
                if self._accept("._eE") or self.at >= len(self._text):
                    return False
            else:
                self._run(digits)
        return self.at > start and not self._is_in_word()

    def units(self) -> bool:
        """Consume the rest of a duration after its first number, such as ``h30m``. Return whether it is well-formed."""
        if not self._accept("smhdwy"):
            return False
        self._accept("s")
        while self._accept(_DIGITS):
            self._run(_DIGITS)
            if not self._accept("smhdw"):
                return False
            self._accept("s")
        if self._is_in_word():
            self.at += 1
            return False
        return True

    def string(self) -> None:
        """Consume a quoted string.

        Raises:
            ValueError: it is unterminated, or has an invalid escape sequence.

        """
        mark = self._text[self.at]
        self.at += 1
        if mark == "`":
            self.at = self._text.find(mark, self.at) + 1
            if not self.at:
                raise ValueError("unterminated raw string")
            return
        while not self._accept(mark):
            if plain := _PLAIN_TEXT.match(self._text, self.at):
                self.at = plain.end()
            elif self.at >= len(self._text) or self._is("\n"):
                raise ValueError("unterminated quoted string")
            elif self._accept("\\"):
                _, self.at = unescape(self._text, self.at, mark)
            else:
                self.at += 1
