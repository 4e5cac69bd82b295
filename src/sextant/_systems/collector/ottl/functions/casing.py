"""OTTL case conversions. As upstream, snake case and camel case handle only ASCII letters."""

from typing import Final

_UPPER: Final = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZ")
_LOWER: Final = frozenset("abcdefghijklmnopqrstuvwxyz")
_DIGIT: Final = frozenset("0123456789")
_BREAKS: Final = frozenset("_ -.")


def snake(text: str) -> str:
    """Convert to snake case, breaking words at case changes and around digits. An acronym counts as one word."""
    text = text.strip()
    pieces: list[str] = []
    for index, char in enumerate(text):
        following = text[index + 1 : index + 2]
        kind, next_kind = _kind(char), _kind(following)
        small = char.lower() if char in _UPPER else char
        if kind and next_kind and kind != next_kind:
            if kind == "upper" and next_kind == "lower" and index and text[index - 1] in _UPPER:
                pieces.append("_")
            pieces.append(small)
            if kind != "upper" or next_kind == "digit":
                pieces.append("_")
        else:
            pieces.append("_" if char in _BREAKS else small)
    return "".join(pieces)


def _kind(char: str) -> str:
    if char in _UPPER:
        return "upper"
    if char in _LOWER:
        return "lower"
    return "digit" if char in _DIGIT else ""


def camel(text: str) -> str:
    """Convert to camel case: capitalize each word and join the words."""
    text = text.strip()
    pieces: list[str] = []
    starts_word, was_upper = True, False
    for char in text:
        is_upper = char in _UPPER
        if starts_word and char in _LOWER:
            pieces.append(char.upper())
        elif not starts_word and was_upper and is_upper:
            pieces.append(char.lower())
        elif _kind(char):
            pieces.append(char)
        starts_word = char in _DIGIT or char in _BREAKS
        was_upper = is_upper
    return "".join(pieces)


def lower(text: str) -> str:
    """Convert to lower case as Go does: one character for one, regardless of its neighbours."""
    return text.lower() if text.isascii() else "".join(char.lower()[0] for char in text)


def upper(text: str) -> str:
    """Convert to upper case as Go does: one character for one, so ß is unchanged."""
    return text.upper() if text.isascii() else "".join(big if len(big := char.upper()) == 1 else char for char in text)
