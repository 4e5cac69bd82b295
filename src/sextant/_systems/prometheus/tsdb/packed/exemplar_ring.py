"""The circular buffer of packed exemplars, with Prometheus' rules for which ones it takes."""

from typing import Final, final

from librt.strings import read_f64_le, read_i64_le
from mypy_extensions import i64

from sextant._shared.promlib.columns.keys import next_label
from sextant._shared.promlib.columns.packed import EXEMPLAR_LABELS_AT, EXEMPLAR_UNTIMED_AT, EXEMPLAR_VALUE_AT

_NEWEST: Final = 0
_REPEATED: Final = 1
_IN_WINDOW: Final = 2
_OUT_OF_ORDER: Final = 3
"""How an exemplar relates to the newest of its series."""


@final
class ExemplarRing:
    """Up to ``limit`` exemplars, each with the key of its series. The caller keeps threads apart."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.keys: list[bytes] = []
        self._exemplars: list[bytes] = []
        self._oldest = 0
        self._newest: dict[bytes, bytes] = {}
        self._stamps: set[bytes] = set()
        """The series and time of each exemplar, from the first one on that arrives out of order within the window."""

    def in_order(self) -> tuple[list[bytes], list[bytes]]:
        """Return copies of the keys and the exemplars, in the order of their arrival."""
        oldest = self._oldest
        return self.keys[oldest:] + self.keys[:oldest], self._exemplars[oldest:] + self._exemplars[:oldest]

    def sift(self, keys: list[bytes], exemplars: list[bytes], window: int) -> tuple[list[int], list[int]]:
        """Return the rows to add, and the rows that are out of order.

        The others are repeats, or are superseded within these rows. ``window`` is the out-of-order time window.
        """
        new: list[int] = []
        out_of_order: list[int] = []
        newest: dict[bytes, bytes] = {}
        stamps: set[bytes] = set()
        for row in _sorted_rows(keys, exemplars):
            key, exemplar = keys[row], exemplars[row]
            verdict = _verdict(self._newest.get(key), exemplar, window)
            if verdict == _OUT_OF_ORDER:
                out_of_order.append(row)
            elif verdict == _NEWEST:
                verdict = _verdict(newest.get(key), exemplar, window)
            if verdict == _NEWEST:
                newest[key] = exemplar
            elif verdict != _IN_WINDOW or _stamp(key, exemplar) in stamps or self._has_stamp(_stamp(key, exemplar)):
                continue
            new.append(row)
            if window:
                stamps.add(_stamp(key, exemplar))
        return new, out_of_order

    def _has_stamp(self, stamp: bytes) -> bool:
        if not self._stamps:
            self._stamps = {_stamp(key, self._exemplars[row]) for row, key in enumerate(self.keys)}
        return stamp in self._stamps

    def add(self, keys: list[bytes], exemplars: list[bytes]) -> None:
        if self.limit <= 0:
            return
        for row, key in enumerate(keys):
            exemplar = exemplars[row]
            if len(self.keys) < self.limit:
                self.keys.append(key)
                self._exemplars.append(exemplar)
            else:
                self._replace_oldest(key, exemplar)
            if self._stamps:
                self._stamps.add(_stamp(key, exemplar))
            newest = self._newest.get(key)
            if newest is None or read_i64_le(exemplar, 0) >= read_i64_le(newest, 0):
                self._newest[key] = exemplar

    def _replace_oldest(self, key: bytes, exemplar: bytes) -> None:
        at = self._oldest
        evicted_key, evicted = self.keys[at], self._exemplars[at]
        if self._newest.get(evicted_key) is evicted:
            del self._newest[evicted_key]
        if self._stamps:
            self._stamps.discard(_stamp(evicted_key, evicted))
        self.keys[at] = key
        self._exemplars[at] = exemplar
        self._oldest = (at + 1) % self.limit


def by_series(keys: list[bytes], exemplars: list[bytes], start: int, end: int) -> dict[bytes, list[bytes]]:
    """Group the exemplars of an inclusive time range by the keys of their series."""
    groups: dict[bytes, list[bytes]] = {}
    for row, exemplar in enumerate(exemplars):
        if start <= int(read_i64_le(exemplar, 0)) <= end:
            groups.setdefault(keys[row], []).append(exemplar)
    return groups


def exemplar_columns(exemplars: list[bytes]) -> tuple[list[dict[str, str]], list[float], list[int]]:
    """Return the labels, the values and the times of exemplars."""
    label_sets = []
    for exemplar in exemplars:
        labels = {}
        at: i64 = EXEMPLAR_LABELS_AT
        while at < len(exemplar):
            name_start, name_end, value_start, at = next_label(exemplar, at)
            labels[exemplar[name_start:name_end].decode()] = exemplar[value_start:at].decode()
        label_sets.append(labels)
    values = [read_f64_le(exemplar, EXEMPLAR_VALUE_AT) for exemplar in exemplars]
    return label_sets, values, [int(read_i64_le(exemplar, 0)) for exemplar in exemplars]


def _sorted_rows(keys: list[bytes], exemplars: list[bytes]) -> list[int]:
    """Return all rows, with adjacent ones of one series sorted by time, value and labels."""
    rows: list[int] = []
    start = 0
    for end in range(1, len(keys) + 1):
        if end < len(keys) and keys[end] is keys[start]:
            continue
        if end - start == 1:
            rows.append(start)
        else:
            ranked = sorted([_rank(exemplars[row], row) for row in range(start, end)])
            rows.extend([rank[3] for rank in ranked])
        start = end
    return rows


def _rank(exemplar: bytes, row: int) -> tuple[int, float, bytes, int]:
    return int(read_i64_le(exemplar, 0)), read_f64_le(exemplar, EXEMPLAR_VALUE_AT), exemplar, row


def _verdict(newest: bytes | None, exemplar: bytes, window: int) -> i64:
    if newest is None:
        return _NEWEST
    if exemplar[EXEMPLAR_UNTIMED_AT] and exemplar[EXEMPLAR_UNTIMED_AT:] == newest[EXEMPLAR_UNTIMED_AT:]:
        return _REPEATED
    age = int(read_i64_le(newest, 0)) - int(read_i64_le(exemplar, 0))
    if age < 0:
        return _NEWEST
    if age > 0:
        return _IN_WINDOW if age < window else _OUT_OF_ORDER
    value, newest_value = read_f64_le(exemplar, EXEMPLAR_VALUE_AT), read_f64_le(newest, EXEMPLAR_VALUE_AT)
    if value < newest_value:
        return _OUT_OF_ORDER
    return _NEWEST if value > newest_value or exemplar > newest else _REPEATED


def _stamp(key: bytes, exemplar: bytes) -> bytes:
    return key + exemplar[:EXEMPLAR_UNTIMED_AT]
