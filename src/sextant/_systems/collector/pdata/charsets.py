"""Decodes character sets by their IANA names, as Go's ``x/text`` does.

For the East Asian ones, Go follows the WHATWG Encoding Standard, which includes what Windows has added to them.
About 190 of Hong Kong's additions to Big5 are missing from Python's tables.
"""

import codecs
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import Final

_ALIASES: Final = {
    **dict.fromkeys(("", "utf-8-raw", "ascii", "us-ascii"), "utf-8"),
    **dict.fromkeys(("utf-16", "utf16"), "utf-16-le"),
    **dict.fromkeys(("ibm1047", "ibm-1047"), "cp037"),
    "windows-31j": "cp932",
    "windows-874": "cp874",
    "windows-936": "gbk",
    "latin-9": "iso8859-15",
    "ibm00858": "cp858",
    "ibm01140": "cp1140",
}
_SUPERSETS: Final = {"shift_jis": "cp932", "euc_kr": "cp949"}
_IBM1047: Final = str.maketrans("¬^Ý[¨]", "^¬[Ý]¨")
"""Where code page 1047 differs from 037."""


@dataclass(frozen=True, slots=True)
class Charset:
    """A character set. ``decode`` replaces invalid bytes with U+FFFD.

    ``codec`` is the nearest Python codec, which agrees on ASCII and on where characters end.
    """

    codec: str
    decode: Callable[[bytes], str]


@lru_cache(maxsize=128)
def charset_named(name: str) -> Charset:
    """Look up a character set, ignoring letter case. Raises ``ValueError`` for an unknown name."""
    try:
        codec = codecs.lookup(_ALIASES.get(name.lower(), name)).name
        codec = _SUPERSETS.get(codec, codec)
        b"a".decode(codec, "replace")  # some codecs are no character sets, such as hex
    except (LookupError, ValueError) as error:
        raise ValueError(f"unsupported encoding '{name}'") from error
    if name.endswith("1047"):
        return Charset(codec, lambda data: data.decode(codec).translate(_IBM1047))
    if codec in _MULTIBYTE:
        characters, decode_one = _MULTIBYTE[codec]
        return Charset(
            codec, lambda data: re.sub(characters, lambda found: decode_one(found[0]), data.decode("latin-1"))
        )
    return Charset(codec, lambda data: data.decode(codec, "replace"))


def _first(data: bytes, *candidates: str) -> str:
    """Decode one character with the first codec that has it. An ASCII byte after an invalid one is kept."""
    for codec in candidates:
        if "\ufffd" not in (text := data.decode(codec, "replace")):
            return text
    return "\ufffd" + data[1:].decode("ascii", "ignore")


@cache
def _euc_jp(character: str) -> str:
    data = character.encode("latin-1")
    if len(data) != 2 or data[0] < 0xA1:
        return _first(data, "euc_jp")
    # Code page 932 has the same rows and cells, in the arrangement of Shift JIS.
    lead, trail = divmod((data[0] - 0xA1) * 94 + data[1] - 0xA1, 188)
    shifted = bytes([lead + (0x81 if lead < 0x1F else 0xC1), trail + (0x40 if trail < 0x3F else 0x41)])
    return _first(shifted, "cp932")[0]


@cache
def _big5(character: str) -> str:
    data = character.encode("latin-1")
    return _first(data, *(("cp950", "big5hkscs") if data[0] < 0xC6 else ("big5hkscs", "cp950")))


@cache
def _gbk(character: str) -> str:
    return {"\x80": "€", "\xa3\xa0": "\u3000"}.get(character) or _first(character.encode("latin-1"), "gb18030")


_MULTIBYTE: Final[dict[str, tuple[str, Callable[[str], str]]]] = {
    "euc_jp": ("\x8f[\xa1-\xfe]{2}|[\x8e\xa1-\xfe][\xa1-\xfe]|[\x80-\xff]", _euc_jp),
    "big5": ("[\x81-\xfe][\x40-\x7e\xa1-\xfe]|[\x80-\xff]", _big5),
    "gbk": ("[\x81-\xfe][\x40-\x7e\x80-\xfe]|[\x80-\xff]", _gbk),
}
"""For the sets that no single codec covers: the pattern of a character's bytes, and its decoder."""
