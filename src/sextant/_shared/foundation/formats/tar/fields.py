"""The fields of tar's header blocks and pax records."""

import re
import zlib

from sextant._shared.foundation.formats.tar.entries import ENCODING, TarError

_PAX_TIME = re.compile(rb"(-?)([0-9]{1,19})(?:\.([0-9]*))?")
_FLOAT_TIME = re.compile(rb"-?[0-9](?:\.[0-9]+)?e[-+][0-9]{2}")
"""How Python's ``tarfile`` writes very small and very large times."""


def byte_sum(block: bytes) -> int:
    """Sum a header block's bytes for its checksum, faster than ``sum(block)``.

    The low half of Adler-32 is that sum, and it cannot overflow for 256 bytes.
    """
    return (zlib.adler32(block[:256], 0) & 0xFFFF) + (zlib.adler32(block[256:], 0) & 0xFFFF)


def number(raw: bytes, what: str) -> int:
    """Parse a header's field, which is octal or in base 256."""
    if raw[0] & 0x80:  # two's complement
        value = int.from_bytes(raw, "big")
        bits = len(raw) * 8
        return value - (1 << bits) if raw[0] & 0x40 else value - (1 << (bits - 1))
    text = raw.strip(b" \0")
    try:
        return int(text, 8) if text else 0
    except ValueError as problem:
        raise TarError(f"{what} {raw!r} is not an octal number") from problem


def decimal(raw: bytes) -> int:
    if not raw.isdigit() or len(raw) > 20:
        raise TarError(f"{raw[:40]!r} is not a decimal number")
    return int(raw)


def nanoseconds(text: bytes) -> int:
    """Parse the time of a pax record."""
    if found := _PAX_TIME.fullmatch(text):
        return int(found[1] + found[2] + (found[3] or b"")[:9].ljust(9, b"0"))
    if _FLOAT_TIME.fullmatch(text):
        return int(float(text) * 1e9)
    raise TarError(f"mtime {text[:40]!r} is not a number")


def parse_pax(data: bytes) -> dict[str, bytes]:
    """Parse a pax extended header: newline-terminated records of the form "length key=value"."""
    values: dict[str, bytes] = {}
    pieces: list[bytes] = []
    position = 0
    while position < len(data):
        space = data.find(b" ", position)
        if space < 0:
            raise TarError("a PAX header is malformed")
        length = decimal(data[position:space])
        record = data[space + 1 : position + length]
        key, equals, value = record[:-1].partition(b"=")
        if length <= space - position or not equals or record[-1:] != b"\n":
            raise TarError("a PAX header is malformed")
        name = key.decode(ENCODING, "surrogateescape")
        values[name] = value
        if name in ("GNU.sparse.offset", "GNU.sparse.numbytes"):  # sparse format 0.0 repeats its keys
            pieces.append(value)
        position += length
    if pieces:
        values["GNU.sparse.map"] = b",".join(pieces)
    return values
