"""JSON encoding of query results for API v1: values are strings, and timestamps are seconds."""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Any, Final

import numpy as np
import orjson

from sextant._shared.foundation.formats.go.floats import format_float, format_sample
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.model.histogram_table import (
    COUNT,
    FIRST_BUCKET,
    SUM,
    ZERO_COUNT,
    BucketSchema,
    HistogramTable,
)
from sextant._systems.prometheus.promql import Result, ValueType
from sextant._systems.prometheus.promql.histograms.buckets import Bucket, all_buckets, is_custom
from sextant._systems.prometheus.promql.values.frames import Floats, Objects
from sextant._systems.prometheus.promql.values.result import ResultHistograms
from sextant._systems.prometheus.streaming import PIECE_BYTES
from sextant._systems.prometheus.web.responses import valid_utf8

_OPEN_LEFT, _OPEN_RIGHT, _CLOSED = 0, 1, 3
_SERIES_PER_CHECK: Final = 16
_NUMBERS_AT_ONCE: Final = 1 << 15
_CACHED_STEPS: Final = 2500
_NAMES: Final = {ValueType.VECTOR: "vector", ValueType.MATRIX: "matrix", ValueType.SCALAR: "scalar"}


def seconds(milliseconds: int) -> str:
    if not milliseconds % 1000:
        return str(milliseconds // 1000)
    whole, rest = divmod(abs(milliseconds), 1000)
    return f"{'-' if milliseconds < 0 else ''}{whole}.{rest:03d}"


def value_text(value: float) -> str:
    """Format a sample value for the API, without the quotes."""
    text = repr(value)
    if text.endswith(".0"):
        return text[:-2]
    return format_sample(value) if "n" in text or ("e" in text and 1e-6 <= abs(value) < 1e21) else text


def histogram_document(histogram: Histogram) -> dict[str, Any]:
    """Return a native histogram's JSON form: its non-empty buckets, each with its boundary rule."""
    document: dict[str, Any] = orjson.loads(_table_texts(HistogramTable.of([histogram]))[0])
    return document


def _histogram_texts(histograms: HistogramCells) -> Iterator[str]:
    """Yield the JSON of each histogram of a vector, encoding a few at a time."""
    size = max(_NUMBERS_AT_ONCE * len(histograms) // histograms.size, 1)
    for start in range(0, len(histograms), size):
        batch = histograms[start : start + size]
        texts = np.empty(len(batch), object)
        for cells, table in batch.parts():
            texts[cells] = _table_texts(table)
        yield from texts.tolist()


def _table_texts(table: HistogramTable) -> list[str]:
    """Return the JSON of each histogram. All are written as one text, with a line for each."""
    first_negative = FIRST_BUCKET + len(table.positive)
    negatives = range(table.numbers.shape[1] - 1, first_negative - 1, -1)
    numbers = table.numbers.take([COUNT, SUM, *negatives, ZERO_COUNT, *range(FIRST_BUCKET, first_negative)], axis=1)
    is_written = numbers != 0
    is_written[:, :2] = True
    is_written[:, 2 + len(negatives)] = table.numbers[:, ZERO_COUNT] > 0
    prefixes = np.broadcast_to(_prefixes(table.schema, table.positive, table.negative), numbers.shape)[is_written]
    pieces = [""] * (2 * len(prefixes))
    pieces[::2], pieces[1::2] = prefixes.tolist(), value_texts(numbers[is_written])
    lines = (line.partition('"],') for line in "".join(pieces).split("\n")[1:])
    return [f'{totals}","buckets":[{buckets}"]]}}' if buckets else f'{totals}"}}' for totals, _, buckets in lines]


@lru_cache(maxsize=32)
def _prefixes(schema: BucketSchema, positive: tuple[int, ...], negative: tuple[int, ...]) -> Objects:
    """Return the text before the count, the sum, and each bucket's count. A bucket's begins by closing another."""
    # The cache takes -0 for 0, so one histogram's -0 must not get into the text of others. Adding 0 removes the sign.
    schema = BucketSchema(schema.schema, schema.zero_threshold + 0.0, tuple(one + 0.0 for one in schema.custom_values))
    ones = np.ones((1, FIRST_BUCKET + len(positive) + len(negative)))
    (model,) = HistogramTable(schema, positive, negative, ones, np.zeros(1, np.uint8)).histograms()
    buckets = [
        f'"],[{_boundary_rule(model, bucket)},"{value_text(bucket.lower)}","{value_text(bucket.upper)}","'
        for bucket in all_buckets(model)
    ]
    return np.array(['\n{"count":"', '","sum":"', *buckets], object)


def _histogram_points(result: Result) -> Iterator[str]:
    """Yield the ``[timestamp, histogram]`` pairs of each series that has histograms, separated by commas."""
    histograms = ResultHistograms.of(result.histograms)
    times, texts = list(map(seconds, result.times.tolist())), _histogram_texts(histograms.cells)
    for row in sorted(result.histograms):
        columns = histograms.columns[histograms.slices.get(row, slice(0))].tolist()
        yield ",".join([f"[{times[column]},{next(texts)}]" for column in columns])


def _boundary_rule(histogram: Histogram, bucket: Bucket) -> int:
    if is_custom(histogram):
        return _CLOSED if bucket.lower == -np.inf else _OPEN_LEFT
    if bucket.lower == -histogram.zero_threshold and bucket.upper == histogram.zero_threshold:
        return _CLOSED
    return _OPEN_RIGHT if bucket.lower < 0 else _OPEN_LEFT


def render(result: Result, limit: int = 0, check: Callable[[], None] = lambda: None) -> tuple[bytes, bool]:
    """Encode a query result as the JSON ``data`` of an API response.

    Also return whether ``limit`` truncated the series. ``check`` is called regularly, and may raise to abort.
    """
    pieces, is_cut = render_pieces(result, limit, check)
    return b"".join(pieces), is_cut


def render_pieces(result: Result, limit: int, check: Callable[[], None]) -> tuple[list[bytes], bool]:
    """Return the same as ``render``, in pieces of about ``PIECE_BYTES`` that consist of whole series."""
    if result.type is ValueType.STRING:
        text = orjson.dumps(valid_utf8(result.text)).decode()
        return [f'{{"resultType":"string","result":[{seconds(int(result.times[0]))},{text}]}}'.encode()], False
    if result.type is ValueType.SCALAR:
        value = format_float(float(result.values[0, 0]))
        return [f'{{"resultType":"scalar","result":[{seconds(int(result.times[0]))},"{value}"]}}'.encode()], False
    count = len(result.labels)
    is_cut = 0 < limit < count
    rows = range(limit if is_cut else count)
    pieces: list[bytes] = []
    texts, size = [f'{{"resultType":"{_NAMES[result.type]}","result":['], 0
    for number, text in enumerate(
        _vector(result, rows) if result.type is ValueType.VECTOR else _matrix(result, rows), 1
    ):
        if size >= PIECE_BYTES:
            pieces.append("".join(texts).encode())
            texts, size = [], 0
        texts += ("," if number > 1 else "", text)
        size += len(text)
        if not number % _SERIES_PER_CHECK:
            check()
    texts.append("]}")
    pieces.append("".join(texts).encode())
    return pieces, is_cut


def _metric(result: Result, row: int) -> str:
    try:
        return orjson.dumps(dict(result.labels[row])).decode()
    except orjson.JSONEncodeError:
        return orjson.dumps({name: valid_utf8(value) for name, value in result.labels[row]}).decode()


def _vector(result: Result, rows: range) -> Iterable[str]:
    time, histograms = seconds(int(result.times[0])), _histogram_points(result)
    for row, value in zip(rows, result.values[:, 0].tolist(), strict=False):
        if row in result.histograms:
            sample = f'"histogram":{next(histograms)}'
        else:
            sample = f'"value":[{time},"{value_text(value)}"]'
        yield f'{{"metric":{_metric(result, row)},{sample}}}'


def value_texts(values: Floats) -> list[str]:
    """Format many sample values as the strings of the query API, without the quotes.

    For speed this uses orjson, which writes the same shortest digits as Go and differs only in its exponents.
    """
    written = orjson.dumps(values, option=orjson.OPT_SERIALIZE_NUMPY).decode()
    texts = f"{written[1:-1]},".replace(".0,", ",").split(",")
    texts.pop()
    if "e" in written or "n" in written:
        sizes = np.abs(values)
        for place in np.flatnonzero(~((sizes >= 1e-4) & (sizes < 1e15)) & (sizes != 0)).tolist():
            texts[place] = value_text(float(values[place]))
    return texts


def _points(openings: list[str], values: Floats) -> str:
    """Encode samples as a JSON list of ``[timestamp, "value"]`` pairs.

    Each of ``openings`` is the text before a value: it closes the previous pair and holds the next timestamp.
    """
    pieces = openings * 2
    pieces[::2], pieces[1::2] = openings, value_texts(values)
    pieces[0] = pieces[0].removeprefix('"],')
    return f'[{"".join(pieces)}"]]'


def _openings(times: bytes) -> list[str]:
    """Return the ``openings`` of ``_points`` for the bytes of an array of timestamps."""
    return [f'"],[{seconds(time)},"' for time in np.frombuffer(times, np.int64).tolist()]


_recent_openings: Final = lru_cache(maxsize=8)(_openings)
"""The panels of a dashboard ask for the same steps."""


def _matrix(result: Result, rows: range) -> Iterable[str]:
    if not rows:
        return
    openings = (_recent_openings if len(result.times) <= _CACHED_STEPS else _openings)(result.times.tobytes())
    histograms = _histogram_points(result)
    for row, (columns, values) in zip(rows, result.float_samples(), strict=False):
        parts = [f'"metric":{_metric(result, row)}']
        if len(values):
            first, last = int(columns[0]), int(columns[-1])
            is_gapless = last - first + 1 == len(columns)
            own = openings[first : last + 1] if is_gapless else [openings[column] for column in columns.tolist()]
            parts.append(f'"values":{_points(own, values)}')
        if row in result.histograms and (points := next(histograms)):
            parts.append(f'"histograms":[{points}]')
        yield f"{{{','.join(parts)}}}"
