"""The text form of many histograms. It is apart from ``buckets``, which promtool loads without numpy."""

import numpy as np

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._systems.prometheus.model.histogram_table import COUNT, FIRST_BUCKET, SUM, ZERO_COUNT, HistogramTable
from sextant._systems.prometheus.promql.histograms.buckets import interval_text


def describe_table(table: HistogramTable) -> list[str]:
    """Format each histogram as ``describe`` does. Each distinct number of a column is formatted once."""
    schema, width, bounds = table.schema
    negative = enumerate(table.negative, FIRST_BUCKET + len(table.positive))
    positive = enumerate(table.positive, FIRST_BUCKET)
    prefixes = {COUNT: "{count:", SUM: ", sum:"}
    for column, index in reversed(list(negative)):
        prefixes[column] = ", " + interval_text(schema, bounds, index, is_negative=True)
    prefixes[ZERO_COUNT] = f", [{format_general(-width)},{format_general(width)}]:"
    for column, index in positive:
        prefixes[column] = ", " + interval_text(schema, bounds, index, is_negative=False)
    columns = []
    for column, prefix in prefixes.items():
        bits, ids = np.unique(table.numbers[:, column].view(np.int64), return_inverse=True)
        shows_zero = column in (COUNT, SUM)
        numbers = bits.view(np.float64).tolist()
        texts = [prefix + format_general(number) if number or shows_zero else "" for number in numbers]
        columns.append(np.array(texts, object)[ids].tolist())
    return ["".join(parts) + "}" for parts in zip(*columns, strict=True)]
