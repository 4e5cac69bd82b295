"""Recognizes a target's scrapes in Prometheus' WAL, and adds each to the head as a row, without decoding or sorting.

Prometheus logs one record for each scrape, with references and times relative to the first sample's. So while a
target's series stay the same, its records differ only in that first time and in the values. All other bytes are the
target's *layout*, which is decoded once and then compared.
"""

import struct
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.head.head import NEVER, Head
from sextant._systems.prometheus.tsdb.head.index import UNKNOWN
from sextant._systems.prometheus.tsdb.prometheus.sample_offsets import sample_offsets
from sextant._systems.prometheus.tsdb.prometheus.samplerecords import decode_samples
from sextant._systems.prometheus.tsdb.prometheus.series_refs import SeriesRefs

_HEADER: Final = struct.Struct(">xqq")
"""After the record's type: the first sample's series reference, which identifies the target, and its time."""
_MIN_RECORD_BYTES: Final = 1024
"""Smaller records are cheaper to decode in bulk."""
_LEARNING_MISSES: Final = (3, 12, 48)
"""A layout is learned from a target's record after so many had none. Little is spent on one that keeps changing."""
_STABLE_SCRAPES: Final = 16
"""A target's misses are forgotten when a layout has matched so often."""


@dataclass(eq=False, slots=True)
class _Layout:
    refs: Refs
    value_offsets: NDArray[np.int64]
    mask: NDArray[np.uint8]
    """Clears the bytes of a record that differ between scrapes."""
    masked: bytes
    scrapes: int = 0
    last_time: int = NEVER

    def matches(self, record: bytes) -> bool:
        return len(record) == len(self.masked) and _masked(record, self.mask) == self.masked

    def samples(self, records: Sequence[bytes]) -> tuple[Times, Values]:
        """Return the times of matching records, and their values with a row for each."""
        size = len(self.masked)
        # Shape (offsets, records): a word begins at each byte.
        words = np.ndarray((size - 7, len(records)), ">i8", b"".join(records), strides=(1, size))
        times, values = words[_HEADER.size - 8], words[self.value_offsets].T
        return times.astype(np.int64), values.astype(np.int64, order="C").view(np.float64)


class RepeatedScrapes:
    """The current layout of each target, and the records that wait to be added to a head."""

    def __init__(self, refs: SeriesRefs) -> None:
        self.waiting_samples = 0
        self._waiting: defaultdict[_Layout, list[bytes]] = defaultdict(list)
        self._refs = refs
        self._layouts: dict[int, _Layout] = {}
        self._misses: Counter[int] = Counter()

    def take(self, record: bytes, min_time: int) -> bool:
        """Take a version 1 sample record if it is a target's next scrape, and return whether it was."""
        if len(record) < _MIN_RECORD_BYTES:
            return False
        target, time = _HEADER.unpack_from(record)
        if time < min_time:
            return False
        layout = self._layouts.get(target)
        if layout is None or not layout.matches(record):
            self._misses[target] += 1
            if self._misses[target] in _LEARNING_MISSES and (learned := _layout_of(record, self._refs)):
                self._layouts[target] = learned
            return False
        if time <= layout.last_time:
            return False
        self._waiting[layout].append(record)
        self.waiting_samples += len(layout.refs)
        layout.last_time = time
        layout.scrapes += 1
        if layout.scrapes == _STABLE_SCRAPES:
            del self._misses[target]
        return True

    def flush(self, head: Head) -> None:
        """Add the waiting records to ``head``, as a column block for each layout. Layouts without any are dropped."""
        self._misses.clear()
        self._layouts = {target: layout for target, layout in self._layouts.items() if layout in self._waiting}
        for layout in list(self._waiting):
            head.add_matrix(layout.refs, *layout.samples(self._waiting.pop(layout)))
        self.waiting_samples = 0

    def forget(self) -> None:
        """Drop all layouts, since a series reference may have changed its meaning."""
        self._layouts.clear()


def _masked(record: bytes, mask: NDArray[np.uint8]) -> bytes:
    return (np.frombuffer(record, np.uint8) & mask).tobytes()


def _layout_of(record: bytes, series_refs: SeriesRefs) -> _Layout | None:
    """Return a record's layout, if its samples have the record's time and belong to distinct, known series.

    Raises:
        ValueError: the record is malformed.

    """
    wal_refs, times, _ = decode_samples([record])
    _, time = _HEADER.unpack_from(record)
    refs = series_refs.get_all(wal_refs)
    if (times != time).any() or refs.min() <= UNKNOWN or len(set(refs.tolist())) < len(refs):
        return None
    starts = np.frombuffer(sample_offsets(record + bytes(2), _HEADER.size, len(record)), "<i8")
    # The header ends with the time, and each sample with its value.
    varying = np.append(starts, len(record)) - 8
    mask = np.full(len(record), 0xFF, np.uint8)
    mask[np.add.outer(varying, np.arange(8))] = 0
    return _Layout(refs, varying[1:], mask, _masked(record, mask))
