"""Calls of user-defined functions. They get float samples only, with NaN for a missing value."""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.promql.evaluation.ranges import Range
from sextant._systems.prometheus.promql.syntax.functions import Body
from sextant._systems.prometheus.promql.values.frames import Floats, Frame, Ints
from sextant._systems.prometheus.promql.values.samples import Samples, series_of


class VectorInput(NamedTuple):
    """The input of a user-defined function of an instant vector: labels, values by series and step, and scalars."""

    labels: list[Labels]
    values: Floats
    scalars: tuple[Floats, ...]


class RangeInput(NamedTuple):
    """The input of a user-defined function of a range vector.

    ``series`` has each series' timestamps and values. The windows end at ``ends`` and have the duration ``length``.
    """

    series: list[tuple[Ints, Floats]]
    ends: Ints
    length: int
    scalars: tuple[Floats, ...]


def of_vector(body: Body, frame: Frame, scalars: tuple[Floats, ...], check: Callable[[], None]) -> Frame:
    frame = frame.floats_only().without_empty_rows()
    if not frame.labels:
        return frame
    values = body(VectorInput(frame.labels, np.where(frame.present, frame.values, np.nan), scalars), check)
    return Frame(frame.labels, values, frame.present & ~np.isnan(values)).without_empty_rows()


def of_range(body: Body, samples: Samples, windows: Range) -> Frame:
    series: dict[Labels, tuple[Ints, Floats]] = {}
    mixed = list(samples.mixed)
    for block in samples.blocks:
        if block.table is not None:
            mixed += series_of(block)
            continue
        for row, labels in enumerate(block.labels):
            count = None if block.counts is None else block.counts[row]
            series[labels] = block.times[0 if block.is_shared else row, :count], block.values[row, :count]
    for timeseries in mixed:
        float_indexes = [index for index, value in enumerate(timeseries.values) if not isinstance(value, Histogram)]
        series[timeseries.labels] = (
            np.array(timeseries.times)[float_indexes],
            np.array([timeseries.values[index] for index in float_indexes]),
        )
    values = body(RangeInput(list(series.values()), windows.moments, windows.length, windows.parameters), windows.check)
    return Frame(list(series), values, ~np.isnan(values)).without_empty_rows()
