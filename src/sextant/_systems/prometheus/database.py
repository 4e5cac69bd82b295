"""Runs PromQL directly on a TSDB data directory, without a server, for notebooks and scripts."""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from importlib import import_module
from os import PathLike
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.durations import parse_duration
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.functions import UserFunction
from sextant._systems.prometheus.promql import Engine, Limits, ParserOptions, Result, parse_selector
from sextant._systems.prometheus.tsdb.core.errors import Corruption
from sextant._systems.prometheus.tsdb.readonly import ReadOnlyStorage

type Time = datetime | float | str
"""A datetime (UTC if naive), Unix seconds, or a string such as ``2026-01-31T12:00:00Z``."""
type Duration = timedelta | float | str
"""A timedelta, seconds, or a string such as ``1m30s``."""

_EVER: Final = 1 << 62


class Answer:
    """A query result, with a row per series and a column per timestamp."""

    def __init__(self, result: Result) -> None:
        self._result = result

    @property
    def labels(self) -> list[dict[str, str]]:
        return [dict(labels) for labels in self._result.labels]

    @property
    def times(self) -> NDArray[np.datetime64]:
        """The timestamps of the result's columns, in UTC."""
        times: NDArray[np.datetime64] = self._result.times.astype("datetime64[ms]")
        return times

    @property
    def values(self) -> NDArray[np.float64]:
        """The sample values, with a row per series and a column per timestamp. Gaps and histograms are NaN."""
        values = np.where(self._result.present, self._result.values, np.nan)
        for row, columns in self._result.histograms.items():
            values[row, list(columns)] = np.nan
        return values

    @property
    def histograms(self) -> Mapping[int, Mapping[int, Histogram]]:
        """The native histogram samples, by series index and then by timestamp index."""
        return self._result.histograms

    @property
    def warnings(self) -> tuple[str, ...]:
        return self._result.warnings

    @property
    def text(self) -> str:
        """The result of a query that evaluates to a PromQL string."""
        return self._result.text

    def to_pandas(self) -> Any:
        """Return a ``pandas.DataFrame``: the index is the time, each series a column, named by its labels."""
        pandas = import_module("pandas")
        names = sorted({name for labels in self._result.labels for name, _ in labels})
        columns: Any = [""] * len(self._result.labels)
        if names:
            rows = [tuple(labels.get(name, "") for name in names) for labels in self.labels]
            columns = pandas.MultiIndex.from_tuples(rows, names=names)
        index = pandas.DatetimeIndex(self.times, tz="UTC", name="time")
        return pandas.DataFrame(self.values.T, index=index, columns=columns)

    def to_arrow(self) -> Any:
        """Return a ``pyarrow.Table`` with a row for each sample: the time, the labels, the value.

        Labels named ``time`` or ``value`` get the prefix ``label_``.
        """
        arrow = import_module("pyarrow")
        series, places = np.nonzero(self._result.present)
        columns = {"time": arrow.array(self._result.times[places], arrow.timestamp("ms", tz="UTC"))}
        for name in sorted({name for labels in self._result.labels for name, _ in labels}):
            texts, codes = np.unique([labels.get(name, "") for labels in self.labels], return_inverse=True)
            column = f"label_{name}" if name in ("time", "value") else name
            columns[column] = arrow.DictionaryArray.from_arrays(codes[series].astype(np.int32), texts.tolist())
        columns["value"] = arrow.array(self.values[series, places])
        return arrow.table(columns)

    def __len__(self) -> int:
        return len(self._result.labels)

    def __repr__(self) -> str:
        return f"<{self._result.type.value}: {len(self)} series at {len(self._result.times)} times>"


class Database:
    """A read-only view of a data directory as of when it is opened, whether or not its server is running."""

    def __init__(self, path: str | PathLike[str], *, functions: Iterable[UserFunction] = ()) -> None:
        self.damages: list[Corruption] = []
        """Corrupt regions that were skipped. All other data is readable."""
        self._view = ReadOnlyStorage(Path(path), self.damages.append)
        self._engine = Engine(dialect=ParserOptions(functions=tuple(function.in_process() for function in functions)))

    def query(self, query: str, time: Time | None = None, *, max_samples: int = 50_000_000) -> Answer:
        """Run an instant query, by default at the time of the newest sample."""
        at = _milliseconds(time) if time is not None else self._view.last_time or 0
        return Answer(self._engine.instant(query, self._view, at, Limits(max_samples)))

    def query_range(
        self, query: str, start: Time, end: Time, step: Duration = 60.0, *, max_samples: int = 50_000_000
    ) -> Answer:
        """Evaluate PromQL at ``start`` and every ``step`` until ``end``."""
        first, last = _milliseconds(start), _milliseconds(end)
        return Answer(self._engine.range(query, self._view, first, last, _length(step), Limits(max_samples)))

    def series(self, *selectors: str) -> list[dict[str, str]]:
        """Return the labels of all series, or of those that match a selector such as ``up{job="node"}``."""
        return [
            dict(labels) for labels in self._view.series([parse_selector(text) for text in selectors], -_EVER, _EVER)
        ]

    def label_values(self, name: str) -> list[str]:
        return self._view.label_values(name, [], -_EVER, _EVER)


def _milliseconds(time: Time) -> int:
    if isinstance(time, str):
        time = datetime.fromisoformat(time)
    if isinstance(time, datetime):
        return round((time if time.tzinfo else time.replace(tzinfo=UTC)).timestamp() * 1000)
    return round(time * 1000)


def _length(duration: Duration) -> int:
    if isinstance(duration, str):
        return parse_duration(duration)
    return round((duration.total_seconds() if isinstance(duration, timedelta) else duration) * 1000)
