"""Validating decoders for untrusted JSON and base64, with errors that name the offending field."""

import base64

import msgspec

from sextant._shared.foundation.formats.encodings import EncodingError, decode_text
from sextant._shared.images.errors import ImageError


def decode[T](data: bytes, shape: type[T], place: str) -> T:
    """Parse JSON as ``shape``. ``place`` names it in the ``ImageError`` for invalid data."""
    try:
        return msgspec.json.decode(decode_text(data, place), type=shape)
    except EncodingError as problem:
        raise ImageError(str(problem)) from problem
    except (msgspec.DecodeError, RecursionError) as problem:
        raise ImageError(f"{place}: {problem}") from problem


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
