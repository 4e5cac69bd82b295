"""Validating decoders for untrusted JSON and base64, with errors that name the offending field."""

import base64
import codecs
from typing import TypeVar

import msgspec

from sextant.images.errors import ImageError

T = TypeVar("T")


def decode(data: bytes, shape: type[T], place: str) -> T:
    try:
        return msgspec.json.decode(as_utf8(data), type=shape)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as problem:
        raise ImageError(f"{place}: {problem}") from problem


def as_utf8(data: bytes) -> bytes:
    """Convert UTF-16 or UTF-8 text with a byte order mark, as Windows tools write it, to plain UTF-8."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", errors="replace").encode()
    return data.removeprefix(codecs.BOM_UTF8)


def from_base64(text: str, place: str) -> bytes:
    """Decode standard or URL-safe base64, with or without padding, as DSSE and protobuf's JSON require.

    ``place`` names the field in the ``ImageError`` for invalid text.
    """
    try:
        return base64.b64decode(text.replace("-", "+").replace("_", "/") + "=" * (-len(text) % 4), validate=True)
    except ValueError as problem:
        raise ImageError(f"{place}: not base64") from problem


def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
