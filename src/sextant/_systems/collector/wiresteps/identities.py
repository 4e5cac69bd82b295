"""Keys that are equal for equal attribute values, however they are encoded and their maps are ordered."""

from typing import Final

from librt.strings import BytesWriter

from sextant._systems.collector.pdata.wire_writer import any_value, write_bytes
from sextant._systems.collector.wireplan.attributes import Pair

# The parts of a key are framed as protobuf fields, so that no two sequences of parts give the same bytes.
_NAME: Final = 0x0A
_SCALAR: Final = 0x12
_MAP: Final = 0x1A
_LIST: Final = 0x22


def write_value_identity(out: BytesWriter, pair: Pair) -> None:
    elements = pair.elements()
    if elements is None:
        write_bytes(out, _SCALAR, any_value(pair.get()))
    else:
        write_bytes(out, _MAP if pair.is_map() else _LIST, map_identity(elements))


def map_identity(pairs: list[Pair]) -> bytes:
    entries: list[bytes] = []
    out = BytesWriter()
    for pair in pairs:
        write_bytes(out, _NAME, pair.key.data)
        write_value_identity(out, pair)
        entries.append(out.getvalue())
        out.truncate(0)
    entries.sort()
    return b"".join(entries)
