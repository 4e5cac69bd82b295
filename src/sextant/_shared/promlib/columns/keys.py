"""Series keys: label sets in the encoding of the ``labels`` field of remote write 1.0.

A key has its labels sorted by name, without empty values, and with the shortest varints, so equal label sets have
equal keys. The module is meant to be compiled by mypyc, and also runs as it is.
"""

from typing import Any, Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._shared.wire.protobuf.reader import read_delimited
from sextant._shared.wire.protobuf.writer import field_size, write_bytes, write_header

LABEL: Final = 0x0A
LABEL_NAME: Final = 0x0A
LABEL_VALUE: Final = 0x12
"""The tags of a label, and of the two fields in it."""


def write_label(out: BytesWriter, name: bytes, value: bytes) -> None:
    """Append one label, given in UTF-8, to a key."""
    write_header(out, LABEL, field_size(len(name)) + field_size(len(value)))
    write_bytes(out, LABEL_NAME, name)
    write_bytes(out, LABEL_VALUE, value)


def encode_key(labels: tuple[tuple[str, ...], ...]) -> bytes:
    """Return the key of ``Labels``."""
    out = BytesWriter()
    for pair in labels:
        write_label(out, pair[0].encode(), pair[1].encode())
    return out.getvalue()


def next_label(key: bytes, at: i64) -> tuple[i64, i64, i64, i64]:
    """Return where the name of the label at ``at`` starts and ends, and where its value does. The next one follows."""
    start, end = read_delimited(key, at + 1, len(key))
    name_start, name_end = read_delimited(key, start + 1, end)
    value_start, end = read_delimited(key, name_end + 1, end)
    return name_start, name_end, value_start, end


def decode_key(key: bytes) -> tuple[Any, ...]:
    """Return the ``Labels`` of a key."""
    pairs: list[object] = []
    at: i64 = 0
    while at < len(key):
        name_start, name_end, value_start, at = next_label(key, at)
        pairs.append((key[name_start:name_end].decode(), key[value_start:at].decode()))
    return tuple(pairs)


def decode_keys(keys: list[bytes]) -> list[Any]:
    """Return the ``Labels`` of many keys. They share equal pairs, each of which is decoded once."""
    known: dict[bytes, object] = {}
    label_sets: list[Any] = []
    for key in keys:
        pairs: list[object] = []
        at: i64 = 0
        while at < len(key):
            end = read_delimited(key, at + 1, len(key))[1]
            label = key[at:end]
            pair = known.get(label)
            if pair is None:
                pair = known[label] = decode_key(label)[0]
            pairs.append(pair)
            at = end
        label_sets.append(tuple(pairs))
    return label_sets
