"""Turns the labels of remote write 1.0 and 2.0 into keys.

The module is meant to be compiled by mypyc, and also runs as it is.
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_le
from librt.vecs import append, vec
from mypy_extensions import i64, mypyc_attr

from sextant._shared.promlib.columns import write_fields as fields
from sextant._shared.promlib.columns.errors import ExpansionError
from sextant._shared.promlib.columns.keys import LABEL_NAME, LABEL_VALUE, write_label
from sextant._shared.wire.protobuf.reader import checked_field, next_field, read_i64, read_text, refuse_known
from sextant._shared.wire.protobuf.writer import field_size

VALID: Final = 0
EMPTY_NAME: Final = 1
REPEATED_NAME: Final = 2
BAD_REFERENCE: Final = 3

_NAME_WORD: Final[i64] = 0x5F5F_656D_616E_5F5F
"""``__name__`` as a little-endian number."""
_LOW_32_BITS: Final = 0xFFFF_FFFF


@final
@mypyc_attr(acyclic=True)
class LabelReader:
    """Reads the labels of the series and the exemplars of one request, within a ``budget`` of bytes."""

    def __init__(self, data: bytes, budget: int) -> None:
        self._data = data
        self._limit = budget
        self._budget: i64 = budget
        self._out = BytesWriter()
        self.symbols: list[bytes] = []
        # What the last read found:
        self.fault: i64 = VALID
        self.has_name = False
        self.refs = vec[i64]()
        self.name_ref: i64 = 0
        self.rest_at: i64 = 0
        """A position in the message before which there are only labels."""

    def charge(self, size: i64) -> None:
        self._budget -= size
        if self._budget < 0:
            raise ExpansionError(f"the repeated labels and symbols of the request exceed the {self._limit} bytes limit")

    def read_v1(self, start: i64, end: i64) -> bytes:
        """Return the key of a message with ``labels``. Where they are encoded as a key is, it is only cut out."""
        data = self._data
        self.fault = VALID
        self.has_name = False
        at = self.rest_at = self._key_end(start, end)
        while at < end:
            tag, _content, at = checked_field(data, at, end)
            if tag == fields.LABELS:
                return self._normalized(self._pairs(start, end))
        key = data[start : self.rest_at]
        if not key.isascii():
            self._pairs(start, self.rest_at)  # checks the UTF-8
        return key

    def _key_end(self, at: i64, end: i64) -> i64:
        """Return where the labels from ``at`` on stop being a key."""
        data = self._data
        previous_start = previous_end = at
        while at < end and data[at] == fields.LABELS:
            tag, start, label_end = next_field(data, at, end)
            if start == label_end:
                break
            tag, name_start, name_end = next_field(data, start, label_end)
            if tag != LABEL_NAME or name_end == label_end:
                break
            tag, value_start, value_end = next_field(data, name_end, label_end)
            shortest = field_size(field_size(name_end - name_start) + field_size(value_end - value_start))
            if tag != LABEL_VALUE or value_start == value_end or label_end - at != shortest:
                break
            if not _precedes(data, previous_start, previous_end, data, name_start, name_end):
                break
            if name_end - name_start == 8 and read_i64_le(data, name_start) == _NAME_WORD:
                self.has_name = True
            previous_start, previous_end, at = name_start, name_end, label_end
        return at

    def _pairs(self, at: i64, end: i64) -> list[tuple[bytes, bytes]]:
        data = self._data
        pairs: list[tuple[bytes, bytes]] = []
        while at < end:
            tag, inner, at = checked_field(data, at, end)
            if tag != fields.LABELS:
                continue
            name = value = b""
            while inner < at:
                tag, start, inner = checked_field(data, inner, at)
                if tag == LABEL_NAME:
                    name = utf8(data, start, inner)
                elif tag == LABEL_VALUE:
                    value = utf8(data, start, inner)
                else:
                    refuse_known(tag, 2)
            pairs.append((name, value))
        return pairs

    def read_v2(self, start: i64, end: i64) -> bytes:
        """Return the key of a message with ``labels_refs``."""
        self.fault = VALID
        self.has_name = False
        self.rest_at = start
        refs = self.refs = self._read_refs(start, end)
        if self.fault or len(refs) & 1:
            self.fault = BAD_REFERENCE
            return b""
        symbols, out = self.symbols, self._out
        out.truncate(0)
        previous = b""
        is_key = True
        for at in range(i64(0), len(refs), 2):
            name, value = symbols[refs[at]], symbols[refs[at + 1]]
            self.charge(len(name) + len(value))
            is_key = is_key and len(value) > 0 and _precedes(previous, 0, len(previous), name, 0, len(name))
            if len(name) == 8 and read_i64_le(name, 0) == _NAME_WORD and len(value):
                self.has_name = True
                self.name_ref = refs[at + 1]
            write_label(out, name, value)
            previous = name
        if is_key:
            return out.getvalue()
        return self._normalized([(symbols[refs[at]], symbols[refs[at + 1]]) for at in range(i64(0), len(refs), 2)])

    def _read_refs(self, at: i64, end: i64) -> vec[i64]:
        data = self._data
        refs = vec[i64](capacity=32)
        while at < end:
            tag, inner, at = checked_field(data, at, end)
            if tag in (fields.LABELS, fields.V2_LABEL_REF):
                while inner < at:
                    ref, inner = read_i64(data, inner, at)
                    ref &= _LOW_32_BITS
                    if ref >= len(self.symbols):
                        self.fault = BAD_REFERENCE
                    refs = append(refs, ref)
        return refs

    def _normalized(self, pairs: list[tuple[bytes, bytes]]) -> bytes:
        """Return the key of labels in any order. After a fault it serves only for the error message."""
        pairs.sort()
        out = self._out
        out.truncate(0)
        previous: bytes | None = None
        for name, value in pairs:
            if name == previous:
                self.fault = REPEATED_NAME
            elif not name:
                self.fault = EMPTY_NAME
            if value:
                self.has_name = self.has_name or name == b"__name__"
                write_label(out, name, value)
            previous = name
        return out.getvalue()


def utf8(data: bytes, start: i64, end: i64) -> bytes:
    """Return the content of a string field, having checked its encoding."""
    text = data[start:end]
    if not text.isascii():
        read_text(data, start, end)
    return text


def _precedes(first: bytes, first_at: i64, first_end: i64, second: bytes, second_at: i64, second_end: i64) -> bool:
    """Whether a range of ``first`` sorts before a range of ``second``."""
    while first_at < first_end and second_at < second_end:
        if first[first_at] != second[second_at]:
            return first[first_at] < second[second_at]
        first_at += 1
        second_at += 1
    return second_at < second_end
