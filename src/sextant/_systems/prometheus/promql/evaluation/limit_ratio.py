"""The ``limit_ratio`` operator: deterministic sampling of series."""

import struct
from typing import Final

import numpy as np

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.promql.syntax.ast import Aggregation
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.values.annotations import Annotations
from sextant._systems.prometheus.promql.values.frames import Floats, Frame, empty_frame
from sextant._systems.prometheus.promql.values.label_cache import reusable

_MASK: Final = (1 << 64) - 1
_P1: Final = 0x9E3779B185EBCA87
_P2: Final = 0xC2B2AE3D27D4EB4F
_P3: Final = 0x165667B19E3779F9
_P4: Final = 0x85EBCA77C2B2AE63
_P5: Final = 0x27D4EB2F165667C5


def limit_ratio(node: Aggregation, frame: Frame, ratio: Floats, notes: Annotations) -> Frame:
    """Evaluate ``limit_ratio``: keep a deterministic share of the series, chosen by the hash of their labels.

    A positive ``ratio`` keeps that share from the start of the hash range, and a negative one from its end.
    """
    if not (ratio != 0).any():
        return empty_frame(frame.values.shape[1])
    if np.isnan(ratio).any():
        raise QueryError("Ratio value is NaN")
    assert node.parameter is not None
    for limit, extreme in ((1.0, float(ratio.max())), (-1.0, float(ratio.min()))):
        if extreme * limit > 1:
            got = f"got {format_general(extreme)}, capping to {format_general(limit)}"
            notes.warn(f"ratio value should be between -1 and 1, {got}", node.parameter.span)
    ratio = np.clip(ratio, -1.0, 1.0)
    offsets = _offsets(frame.labels)
    is_chosen = np.where(ratio >= 0, offsets < ratio, offsets >= 1.0 + ratio)
    present = frame.present & is_chosen
    return Frame(frame.labels, frame.values, present, frame.histograms, frame.drops_name).without_empty_rows()


@reusable
def _offsets(series: list[Labels]) -> Floats:
    return np.array([hash_labels(labels) / float(_MASK) for labels in series]).reshape(-1, 1)


def hash_labels(labels: Labels) -> int:
    """Return Prometheus' hash of a label set."""
    return xxh64(b"".join(_length_prefixed(text) for pair in labels for text in pair))


def _length_prefixed(text: str) -> bytes:
    data = text.encode("utf-8", "replace")
    size = len(data)
    return (bytes((size,)) if size < 255 else b"\xff" + size.to_bytes(3, "little")) + data


def _rotated(value: int, bits: int) -> int:
    return ((value << bits) | (value >> (64 - bits))) & _MASK


def _round(state: int, lane: int) -> int:
    return (_rotated((state + lane * _P2) & _MASK, 31) * _P1) & _MASK


def xxh64(data: bytes) -> int:
    """Return the 64-bit xxHash of ``data`` with seed 0."""
    position, size = 0, len(data)
    if size >= 32:
        states = [(_P1 + _P2) & _MASK, _P2, 0, -_P1 & _MASK]
        while position + 32 <= size:
            lanes = struct.unpack_from("<4Q", data, position)
            states = [_round(state, lane) for state, lane in zip(states, lanes, strict=True)]
            position += 32
        value = sum(_rotated(state, bits) for state, bits in zip(states, (1, 7, 12, 18), strict=True)) & _MASK
        for state in states:
            value = ((value ^ _round(0, state)) * _P1 + _P4) & _MASK
    else:
        value = _P5
    value = _tail((value + size) & _MASK, data[position:])
    value = ((value ^ (value >> 33)) * _P2) & _MASK
    value = ((value ^ (value >> 29)) * _P3) & _MASK
    return value ^ (value >> 32)


def _tail(value: int, rest: bytes) -> int:
    while len(rest) >= 8:
        lane = int.from_bytes(rest[:8], "little")
        value = (_rotated(value ^ _round(0, lane), 27) * _P1 + _P4) & _MASK
        rest = rest[8:]
    if len(rest) >= 4:
        value ^= (int.from_bytes(rest[:4], "little") * _P1) & _MASK
        value = (_rotated(value, 23) * _P2 + _P3) & _MASK
        rest = rest[4:]
    for byte in rest:
        value = (_rotated(value ^ (byte * _P5) & _MASK, 11) * _P1) & _MASK
    return value
