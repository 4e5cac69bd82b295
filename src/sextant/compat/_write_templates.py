"""The byte templates with which earlier releases encoded remote-write requests.

Between scrapes of a target only values and timestamps change, so its series are encoded once and the numbers are
patched in. For this, every number has a fixed width, which works because protobuf varints may be zero-padded.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.remote.write_request import TIME_WIDTH
from sextant.prometheus.model.batch import Metadata
from sextant.prometheus.model.labels import Labels
from sextant.wire.proto.codec import encode_varint, length_delimited

Bytes = NDArray[np.uint8]
Places = NDArray[np.int64]

REFERENCE_WIDTH: Final = 4
"""The fixed byte width of a symbol reference varint. It allows 2**28 symbols, more than a request can hold."""
_VALUE_WIDTH: Final = 8
_ZERO_TIME: Final = bytes(TIME_WIDTH)
_ZERO_VALUE: Final = bytes(_VALUE_WIDTH)
_SAMPLE: Final = b"\x09" + _ZERO_VALUE + b"\x10" + _ZERO_TIME
"""A protobuf ``Sample`` with placeholders for its value (field 1, a double) and timestamp (field 2, a varint)."""
_VALUE_OFFSET: Final = 1
_TIME_OFFSET: Final = 2 + _VALUE_WIDTH
_START: Final = b"\x18" + _ZERO_TIME


def fixed_numbers(numbers: Places, width: int) -> Bytes:
    """Encode numbers as varints padded to ``width`` bytes each."""
    shifts = np.arange(width) * 7
    parts = (numbers[:, None] >> shifts) & 0x7F
    parts[:, :-1] |= 0x80
    return parts.astype(np.uint8)


@dataclass(frozen=True, slots=True)
class Columns:
    """Values, timestamps and start timestamps (0 if unknown) of series."""

    values: NDArray[np.float64]
    times: Places
    start_times: Places | None = None


@dataclass(frozen=True, slots=True)
class Template:
    """Pre-encoded series with room for one sample each. ``symbols`` is their remote write 2.0 symbol table."""

    data: Bytes
    value_places: Places
    symbols: tuple[str, ...] = ()
    references: Places | None = None
    """The symbol table index of each symbol reference in the encoded series."""
    reference_places: Places | None = None
    has_start_times: bool = False

    def __len__(self) -> int:
        return len(self.value_places)

    def fill(self, columns: Columns, first_symbol: int = 0) -> bytes:
        """Return the encoded series with these values and timestamps patched in.

        Symbol references are offset by ``first_symbol``, the index of the template's first symbol in the request.
        """
        data = self.data.copy()
        values = np.ascontiguousarray(columns.values, dtype="<f8").view(np.uint8).reshape(-1, _VALUE_WIDTH)
        data[self.value_places[:, None] + np.arange(_VALUE_WIDTH)] = values
        widths = np.arange(TIME_WIDTH)
        time_places = self.value_places + _TIME_OFFSET - _VALUE_OFFSET
        data[time_places[:, None] + widths] = fixed_numbers(columns.times, TIME_WIDTH)
        if self.has_start_times and columns.start_times is not None:
            data[time_places[:, None] + TIME_WIDTH + 1 + widths] = fixed_numbers(columns.start_times, TIME_WIDTH)
        if self.references is not None and self.reference_places is not None:
            numbers = fixed_numbers(self.references + first_symbol, REFERENCE_WIDTH)
            data[self.reference_places[:, None] + np.arange(REFERENCE_WIDTH)] = numbers
        return data.tobytes()


def template_v1(series: Sequence[bytes]) -> Template:
    """Pre-encode series for remote write 1.0, with a placeholder for one sample each.

    ``series`` holds the already encoded labels.
    """
    sample = length_delimited(b"\x12", _SAMPLE)
    pieces = [length_delimited(b"\x0a", labels + sample) for labels in series]
    ends = np.fromiter(accumulate(map(len, pieces)), dtype=np.int64, count=len(pieces))
    return Template(np.frombuffer(b"".join(pieces), np.uint8), ends - len(_SAMPLE) + _VALUE_OFFSET)


def template_v2(
    series: Sequence[Labels], metadata: Sequence[Metadata], types: Sequence[str], *, has_start_times: bool
) -> Template:
    """Pre-encode series and their metadata for remote write 2.0, with a placeholder for one sample each.

    ``types`` lists the metric type names in the order of their protobuf enum values. ``has_start_times`` adds a
    placeholder for each sample's start timestamp.
    """
    symbols: dict[str, int] = {}
    references: list[int] = []
    reference_places: list[int] = []
    value_places: list[int] = []
    pieces: list[bytes] = []
    sample = _SAMPLE + _START if has_start_times else _SAMPLE
    hole = bytes(REFERENCE_WIDTH)
    at = 0

    def refer(text: str) -> int:
        return symbols.setdefault(text, len(symbols))

    for labels, described in zip(series, metadata, strict=True):
        count = 2 * len(labels)
        names = length_delimited(b"\x0a", hole * count)
        kind = types.index(described.type) if described.type in types else 0
        about = length_delimited(b"\x2a", bytes((0x08, kind, 0x18)) + hole + b"\x20" + hole)
        size = len(names) + 2 + len(sample) + len(about)
        head = b"\x2a" + encode_varint(size)
        pieces += (head, names, bytes((0x12, len(sample))), sample, about)
        begin = at + len(head) + len(names) - REFERENCE_WIDTH * count
        references += [refer(text) for pair in labels for text in pair]
        reference_places += range(begin, begin + REFERENCE_WIDTH * count, REFERENCE_WIDTH)
        value_places.append(at + len(head) + len(names) + 2 + _VALUE_OFFSET)
        at += len(head) + size
        references += (refer(described.help), refer(described.unit))
        reference_places += (at - 2 * REFERENCE_WIDTH - 1, at - REFERENCE_WIDTH)
    return Template(
        np.frombuffer(b"".join(pieces), np.uint8),
        np.array(value_places, np.int64),
        tuple(symbols),
        np.array(references, np.int64),
        np.array(reference_places, np.int64),
        has_start_times,
    )
