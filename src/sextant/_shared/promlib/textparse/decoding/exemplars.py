"""Packs the exemplars of scrapes, and separates those of OpenMetrics from the samples' values."""

from typing import Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_i64_le
from mypy_extensions import i64

from sextant._shared.promlib.columns.keys import encode_key, write_label
from sextant._shared.promlib.columns.packed import pack_exemplar
from sextant._shared.promlib.textparse.series_parser import parse_labels

_NEWLINE: Final = 0x0A
_SPACE: Final = 0x20
_QUOTE: Final = 0x22
_HASH: Final = 0x23
_COMMA: Final = 0x2C
_EQUAL: Final = 0x3D
_BACKSLASH: Final = 0x5C
_UNDERSCORE: Final = 0x5F
_OPENING_BRACE: Final = 0x7B
_CLOSING_BRACE: Final = 0x7D


def key_of(labels: dict[bytes, bytes]) -> bytes:
    """Return the key of labels that are given in UTF-8, leaving out those with empty values."""
    out = BytesWriter()
    names = list(labels)
    if len(names) > 1:
        names.sort()
    for name in names:
        value = labels[name]
        if len(value):
            write_label(out, name, value)
    return out.getvalue()


@final
class ExemplarLines:
    """Splits lines of the form ``value [timestamp] [# {labels} value [timestamp]]``, leaving their numbers as text."""

    def __init__(self) -> None:
        self.samples = BytesWriter()
        """The lines without their exemplars."""
        self.numbers = BytesWriter()
        """A line with the value and the timestamp of each exemplar."""
        self.places = BytesWriter()
        """The line number of each exemplar, in 8 bytes."""
        self.keys: list[bytes] = []

    def split(self, text: bytes) -> bool:
        """Read newline-terminated lines. Return False if an exemplar lacks its labels or what follows them.

        Raises:
            ExpositionError: a label is malformed.

        """
        samples = self.samples
        at: i64 = 0
        line: i64 = 0
        while at < len(text):
            byte = text[at]
            if byte == _SPACE and text[at + 1] == _HASH and text[at + 2] == _SPACE:
                write_i64_le(self.places, line)
                at = self._read_exemplar(text, at + 3)
                if at < 0:
                    return False
            else:
                samples.append(byte)
                at += 1
                if byte == _NEWLINE:
                    line += 1
        return True

    def _read_exemplar(self, text: bytes, start: i64) -> i64:
        """Return the position of the newline after the exemplar, or -1."""
        if text[start] != _OPENING_BRACE:
            return -1
        at = self._read_plain_labels(text, start + 1)
        if at < 0:
            at = _end_of_labels(text, start)
            if at < 0:
                return -1
            self.keys.append(encode_key(parse_labels(text[start:at])))
        if text[at] != _SPACE:
            return -1
        numbers = self.numbers
        while text[at] != _NEWLINE:
            at += 1
            byte = text[at]
            if byte <= _SPACE and (text[at - 1] == _SPACE or byte not in (_SPACE, _NEWLINE)):
                return -1  # only single spaces separate the fields
            numbers.append(byte)
        return at

    def _read_plain_labels(self, text: bytes, at: i64) -> i64:
        """Read labels that need neither unescaping nor a check of their encoding. Return their end, or else -1."""
        labels: dict[bytes, bytes] = {}
        while text[at] != _CLOSING_BRACE:
            start = at
            while _is_letter(text[at]) or (at > start and ord("0") <= text[at] <= ord("9")):
                at += 1
            if at == start or text[at] != _EQUAL or text[at + 1] != _QUOTE:
                return -1
            name = text[start:at]
            start = at = at + 2
            while _is_plain(text[at]):
                at += 1
            if text[at] != _QUOTE or name in labels:
                return -1
            labels[name] = text[start:at]
            at += 1
            if text[at] == _COMMA:
                at += 1
        self.keys.append(key_of(labels))
        return at + 1

    def packed(self, values: bytes, times: bytes) -> list[bytes]:
        """Return the exemplars, given their parsed ``numbers`` as doubles and as 64-bit milliseconds."""
        return [
            pack_exemplar(key, read_f64_le(values, 8 * row), read_i64_le(times, 8 * row))
            for row, key in enumerate(self.keys)
        ]


def _is_letter(byte: i64) -> bool:
    return ord("a") <= byte | 0x20 <= ord("z") or byte == _UNDERSCORE


def _is_plain(byte: i64) -> bool:
    return _SPACE <= byte < 0x80 and byte not in (_QUOTE, _BACKSLASH)


def _end_of_labels(text: bytes, at: i64) -> i64:
    """Return the position after the first closing brace outside quotes, or -1 if the line has none."""
    is_quoted = is_escaped = False
    while text[at] != _NEWLINE:
        byte = text[at]
        at += 1
        if is_escaped:
            is_escaped = False
        elif byte == _QUOTE:
            is_quoted = not is_quoted
        elif is_quoted:
            is_escaped = byte == _BACKSLASH
        elif byte == _CLOSING_BRACE:
            return at
    return -1
