"""What surrounds the message of an object: the envelope, a list, a watch event.

An object's message is field 2 of its envelope, and an item is field 2 of its list. So one encoding, the *item*, which
is the message behind that tag and its length, serves gets, lists and watches.
"""

from functools import lru_cache
from typing import Final

from sextant._shared.kube.apimachinery.protobuf.fields import MAGIC
from sextant._shared.wire.proto.codec import encode_varint

ENVELOPE_END: Final = b"\x1a\x00\x22\x00"
"""An empty contentEncoding and contentType."""


def delimited(number: int, data: bytes) -> bytes:
    return b"%b%b%b" % (encode_varint(number << 3 | 2), encode_varint(len(data)), data)


def as_item(message: bytes) -> bytes:
    return b"\x12" + encode_varint(len(message)) + message


def envelope(api_version: str, kind: str, item: bytes) -> bytes:
    return b"%b%b%b" % (_envelope_start(api_version, kind), item, ENVELOPE_END)


def list_start(api_version: str, kind: str, list_metadata: bytes, item_bytes: int) -> bytes:
    """Return what precedes a list's items, whose lengths add up to ``item_bytes``. ``ENVELOPE_END`` follows them."""
    metadata = delimited(1, list_metadata)
    return b"%b\x12%b%b" % (_envelope_start(api_version, kind), encode_varint(len(metadata) + item_bytes), metadata)


def event_frame(type_: str, enveloped: bytes) -> bytes:
    event = delimited(1, type_.encode()) + delimited(2, delimited(1, enveloped))
    return len(event).to_bytes(4, "big") + event


@lru_cache(maxsize=256)
def _envelope_start(api_version: str, kind: str) -> bytes:
    return MAGIC + delimited(1, delimited(1, api_version.encode()) + delimited(2, kind.encode()))
