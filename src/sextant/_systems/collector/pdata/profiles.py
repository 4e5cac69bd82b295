"""The string table of a profiles request, to which attributes may refer in place of holding their text."""

from collections.abc import Iterable, Sequence
from typing import Any, Final

MAX_INLINED_CHARACTERS: Final = 64 << 20
"""A bound on the copies, since any number of attributes may refer to one long string."""


class _Strings:
    def __init__(self, table: Sequence[str]) -> None:
        self._table = table
        self._room = MAX_INLINED_CHARACTERS

    def take(self, index: int) -> str:
        if not 0 <= index < len(self._table):
            raise ValueError(f"an attribute refers to string {index}, but the dictionary has {len(self._table)}")
        text = self._table[index]
        self._room -= len(text)
        if self._room < 0:
            raise ValueError(f"attributes refer to more than {MAX_INLINED_CHARACTERS} characters: send them in parts")
        return text


def inline_strings(message: Any) -> bool:
    """Replace the references in resource and scope attributes by their text, and return whether there were any.

    Processors can then treat these attributes like those of the other signals.

    Raises:
        ValueError: a reference lies outside the string table, or the copies would be too large.

    """
    strings = _Strings(message.dictionary.string_table)
    count = 0
    for resource in message.resource_profiles:
        count += _inline_pairs(resource.resource.attributes, strings)
        count += sum(_inline_pairs(scope.scope.attributes, strings) for scope in resource.scope_profiles)
    return count > 0


def _inline_pairs(pairs: Iterable[Any], strings: _Strings) -> int:
    count = 0
    for pair in pairs:
        if index := getattr(pair, "key_strindex", 0):
            pair.key, pair.key_strindex = strings.take(index), 0
            count += 1
        count += _inline_value(pair.value, strings)
    return count


def _inline_value(value: Any, strings: _Strings) -> int:
    match value.WhichOneof("value"):
        case "string_value_strindex":
            value.string_value = strings.take(value.string_value_strindex)
            return 1
        case "array_value":
            return sum(_inline_value(item, strings) for item in value.array_value.values)
        case "kvlist_value":
            return _inline_pairs(value.kvlist_value.values, strings)
    return 0
