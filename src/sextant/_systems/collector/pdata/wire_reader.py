"""Reads OTLP's wire format in place: the functions of ``wire.protobuf.reader``, and a cache of attribute keys.

The module is meant to be compiled by mypyc, and also runs as it is.
"""

from typing import Final, final

from librt.strings import read_i64_le
from mypy_extensions import i64, mypyc_attr

from sextant._shared.wire.protobuf.reader import (
    DELIMITED,
    FIXED32,
    FIXED64,
    VARINT,
    find_message,
    is_at,
    next_field,
    read_delimited,
    read_int64,
    read_text,
    read_uint64,
    read_varint,
    skip,
)

__all__ = [
    "DELIMITED",
    "FIXED32",
    "FIXED64",
    "VARINT",
    "Key",
    "find_message",
    "is_at",
    "is_compiled",
    "key_of",
    "next_field",
    "read_delimited",
    "read_int64",
    "read_key",
    "read_text",
    "read_uint64",
    "read_varint",
    "skip",
]

_KEY_SLOTS: Final = 2048
_LONGEST_CACHED_KEY: Final = 128


def is_compiled() -> bool:
    """Whether mypyc has compiled this reader. If not, the protobuf library decodes faster than it reads."""
    return not hasattr(_KEYS[0], "__dict__")


@final
@mypyc_attr(acyclic=True)
class Key:
    """A string that is likely to recur, such as an attribute's key, together with its encoding."""

    def __init__(self, data: bytes, text: str) -> None:
        self.data = data
        self.text = text
        self.length: i64 = len(data)


_KEYS: Final = [Key(b"", "")] * _KEY_SLOTS
_KEYS_BY_TEXT: Final[dict[str, Key]] = {}


def key_of(text: str) -> Key:
    """Return the key with this text. With a lone surrogate, it equals no key of a valid message."""
    key = _KEYS_BY_TEXT.get(text)
    if key is None:
        key = Key(text.encode("utf-8", "surrogatepass"), text)
        if len(_KEYS_BY_TEXT) >= _KEY_SLOTS:
            _KEYS_BY_TEXT.clear()
        if key.length <= _LONGEST_CACHED_KEY:
            _KEYS_BY_TEXT[text] = key
    return key


def read_key(data: bytes, start: i64, end: i64) -> Key:
    """Return the content of a string field as a key, from a fixed-size cache if it is there."""
    length = end - start
    if length > _LONGEST_CACHED_KEY:
        return Key(data[start:end], read_text(data, start, end))
    digest = length
    if length >= 8:
        digest += _folded(read_i64_le(data, start)) * 31 + _folded(read_i64_le(data, end - 8)) * 1021
    else:
        for at in range(start, end):
            byte: i64 = data[at]
            digest = digest * 31 + byte
    slot = ((digest & 0x7FFF_FFFF) * 0x61C8_8647 >> 20) & (_KEY_SLOTS - 1)
    key = _KEYS[slot]
    if key.length != length or not is_at(key.data, data, start, length):
        key = _KEYS[slot] = Key(data[start:end], read_text(data, start, end))
    return key


def _folded(word: i64) -> i64:
    return (word ^ (word >> 29)) & 0xFFFF_FFFF_FFFF
