"""WAL replay, which rebuilds a head from a WAL file."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.core.series_set import Values
from sextant._systems.prometheus.tsdb.head.column_block import KEY_ROWS
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.wal import records
from sextant._systems.prometheus.tsdb.wal.log import read_log
from sextant._systems.prometheus.tsdb.wal.records import Kind


@dataclass
class ReplayResult:
    """The result of replaying a WAL file."""

    head: Head = field(default_factory=Head)
    metadata: dict[str, Metadata] = field(default_factory=dict)
    exemplars: list[tuple[Labels, Exemplar]] = field(default_factory=list)
    damages: list[Corruption] = field(default_factory=list)


def replay(path: Path) -> ReplayResult:
    """Replay a WAL file. Corruption is listed in the result, and all data independent of it is restored."""
    reader = _Reader()
    try:
        for frame in read_log(path, reader.result.damages):
            try:
                reader.apply(msgspec.msgpack.decode(frame.payload))
            except (ValueError, LookupError, TypeError) as exc:
                # The checksum is valid, so this record depends on one that was lost.
                damage = Corruption(str(path), frame.start, frame.end - frame.start, f"cannot be used: {exc}")
                reader.result.damages.append(damage)
    except (CorruptionError, OSError) as exc:
        reader.result.damages.append(Corruption(str(path), 0, path.stat().st_size, str(exc)))
    return reader.result


class _Reader:
    def __init__(self) -> None:
        self.result = ReplayResult()
        self._column_block_indexes: dict[int, int] = {}
        self._key_rows: dict[int, tuple[int, Values]] = {}
        """For each column block, the number and values of the last row written in full.

        Later rows are XORed with it.
        """

    def apply(self, record: list[Any]) -> None:
        kind, *fields = record
        readers: dict[Kind, Callable[..., None]] = {
            Kind.SERIES: self._series,
            Kind.PANEL: self._column_block,
            Kind.COLUMNS: self._columns,
            Kind.ROW: self._row,
            Kind.SAMPLES: self._samples,
            Kind.DELETION: self._deletion,
            Kind.METADATA: self._metadata,
            Kind.EXEMPLARS: self._exemplars,
        }
        readers[Kind(kind)](*fields)

    def _series(self, first_text: int, texts: list[str], tables: list[Any]) -> None:
        self.result.head.index.repeat(records.read_series(first_text, texts, tables))

    def _refs(self, count: int, packed: bytes) -> Any:
        refs = records.unpack_numbers(packed, count, np.int32)
        if count:
            self.result.head.index.skip_to(int(refs.max()) + 1)
        return refs

    def _column_block(self, number: int, count: int, packed: bytes) -> None:
        self._column_block_indexes[number] = self.result.head.add_column_block(self._refs(count, packed)).number

    def _columns(self, number: int, count: int, packed: bytes) -> None:
        self.result.head.add_columns(
            self.result.head.column_blocks[self._column_block_indexes[number]], self._refs(count, packed)
        )

    def _row(self, number: int, row: int, time: int, count: int, packed: bytes, histograms: Mapping[int, Any]) -> None:
        head = self.result.head
        column_block = head.column_blocks[self._column_block_indexes[number]]
        if count != len(column_block.refs):
            raise ValueError("the row does not fit its column block")
        values: Values = records.unpack_numbers(packed, count, np.float64)
        key_number = row - row % KEY_ROWS
        if row == key_number:
            self._key_rows[number] = row, values
        else:
            stored_key_number, key = self._key_rows[number]
            if stored_key_number != key_number:
                raise ValueError(f"row {key_number}, which it is compared with, is missing")
            padded = np.full(count, ABSENT)
            padded[: len(key)] = key
            values = (values.view(np.uint64) ^ padded.view(np.uint64)).view(np.float64)
        head.add_row(column_block, time, values, records.read_histograms(histograms))

    def _samples(self, count: int, refs: bytes, times: bytes, values: bytes, histograms: Mapping[int, Any]) -> None:
        self.result.head.add_loose(
            self._refs(count, refs),
            records.unpack_numbers(times, count, np.int64),
            records.unpack_numbers(values, count, np.float64),
            records.read_histograms(histograms),
        )

    def _deletion(self, count: int, refs: bytes, start: int, end: int) -> None:
        self.result.head.delete(self._refs(count, refs), start, end)

    def _metadata(self, metric: str, type_: str, help_: str, unit: str) -> None:
        self.result.metadata[metric] = Metadata(type_, help_, unit)

    def _exemplars(self, exemplar_fields: list[Any]) -> None:
        self.result.exemplars += records.read_exemplars(exemplar_fields)
