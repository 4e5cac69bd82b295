"""The fast path with which earlier releases decoded remote write 1.0 requests.

Prometheus and its agents send each sample as a ``TimeSeries`` of its own: the labels, then one float sample. The
samples of such entries are decoded as arrays, and the encoded labels serve as the series' key without being decoded.
"""

from collections.abc import Collection
from itertools import compress
from typing import Final

import numpy as np
from google.protobuf.message import DecodeError
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from sextant.metrics.model.keyed import KeyedSamples
from sextant.metrics.remote.write_request import TIME_WIDTH
from sextant.prometheus.model.labels import NAME, Labels
from sextant.wire.proto.classes import messages

_MESSAGES: Final = messages(
    "sextant.remote_write",
    """
Request: 1 timeseries *bytes
Label: 1 name string, 2 value string
Labels: 1 labels *Label
""",
)
_SAMPLE_BYTES: Final = 12 + TIME_WIDTH
"""The size of a ``samples`` field: ``12 10 09``, the value's 8 bytes, ``10``, and the timestamp's varint."""
_ZERO_BYTES: Final = 3 + TIME_WIDTH
"""The size of that field if the value is 0 and therefore omitted: ``12 07 10`` and the timestamp's varint."""


class IrregularLabelsError(ValueError):
    """A key is not the canonical encoding of valid labels, so the request needs the general decoder."""


def labels_of_key(key: bytes) -> Labels:
    """Decode the ``labels`` field of a ``TimeSeries``.

    This also proves that the key ends where a field does, and so that the bytes after it were a sample.

    Raises:
        IrregularLabelsError: there are other fields, or the labels are unsorted, repeated, empty or lack a name.

    """
    try:
        message = _MESSAGES["Labels"].FromString(key)
    except DecodeError as error:
        raise IrregularLabelsError from error
    message.DiscardUnknownFields()
    labels = tuple([(label.name, label.value) for label in message.labels])
    values = dict(labels)
    is_valid = NAME in values and len(values) == len(labels) and all(values) and all(values.values())
    if not is_valid or list(values) != sorted(values) or message.SerializeToString() != key:
        raise IrregularLabelsError
    return labels


class ColumnarRequest:
    """A ``prometheus.WriteRequest``, split into *plain* entries with one float sample, and the rest.

    An entry whose timestamp is after ``latest`` is not plain.

    Raises:
        DecodeError: the message is malformed.

    """

    def __init__(self, body: bytes, latest: int) -> None:
        self._message = _MESSAGES["Request"].FromString(body)
        self._entries: list[bytes] = self._message.timeseries[:]
        lengths = np.fromiter(map(len, self._entries), np.int64, len(self._entries))
        data = np.frombuffer(b"".join([bytes(_SAMPLE_BYTES), *self._entries]), np.uint8)
        tails = sliding_window_view(data, _SAMPLE_BYTES)[lengths.cumsum()]
        has_value = _have(tails, 0, b"\x12\x10\x09")
        is_zero = _have(tails, _SAMPLE_BYTES - _ZERO_BYTES, b"\x12\x07")
        varints = tails[:, -TIME_WIDTH:]
        has_time = (tails[:, -TIME_WIDTH - 1] == 0x10) & _have(varints >> 7, 0, b"\1" * (TIME_WIDTH - 1) + b"\0")
        self._times = (varints & 0x7F).astype(np.int64) @ (1 << 7 * np.arange(TIME_WIDTH))
        self._values = np.where(has_value, np.ascontiguousarray(tails[:, 3:11]).view("<f8")[:, 0], 0.0)
        ends = lengths - np.where(has_value, _SAMPLE_BYTES, _ZERO_BYTES)
        self._keys = [entry[:end] for entry, end in zip(self._entries, ends.tolist(), strict=True)]
        self._is_plain = (has_value | is_zero) & has_time & (ends > 0) & (self._times <= latest)

    def exclude(self, keys: Collection[bytes]) -> bool:
        """Count the entries of these series among the rest. Return whether any of them was plain."""
        is_excluded = np.fromiter(map(keys.__contains__, self._keys), np.bool_, len(self._keys)) & self._is_plain
        self._is_plain &= ~is_excluded
        return bool(is_excluded.any())

    def plain(self) -> KeyedSamples:
        """Return the samples of the plain entries. Decoding their labels may raise ``IrregularLabelsError``."""
        keys = self._keys if self._is_plain.all() else list(compress(self._keys, self._is_plain.tolist()))
        return KeyedSamples(keys, self._times[self._is_plain], self._values[self._is_plain], labels_of_key)

    def rest(self) -> bytes:
        """Return the encoded request without its plain entries."""
        del self._message.timeseries[:]
        self._message.timeseries.extend(self._entries[place] for place in np.flatnonzero(~self._is_plain).tolist())
        encoded: bytes = self._message.SerializeToString()
        return encoded


def _have(rows: NDArray[np.uint8], offset: int, expected: bytes) -> NDArray[np.bool_]:
    """Return which rows have the bytes ``expected`` at ``offset``."""
    matches: NDArray[np.bool_] = np.logical_and.reduce(
        [rows[:, at] == byte for at, byte in enumerate(expected, offset)]
    )
    return matches
