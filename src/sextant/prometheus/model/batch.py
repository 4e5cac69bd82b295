"""What a scrape hands on: the samples of one target at one time, as columns. Times are milliseconds since 1970."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, runtime_checkable

import numpy as np
from numpy.typing import NDArray

from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels


@dataclass(frozen=True, slots=True)
class Exemplar:
    """An example, usually a trace, behind a sample."""

    labels: Labels
    value: float
    time: int


@dataclass(frozen=True, slots=True)
class Metadata:
    """What an exposition says of a metric."""

    type: str = "unknown"
    help: str = ""
    unit: str = ""


@dataclass(frozen=True, slots=True)
class Batch:
    """One scrape after relabelling, with ``up`` and the ``scrape_*`` series of the target.

    As long as a target exposes the same series, ``series`` is the **same object** from batch to batch: whoever has looked its series
    up once needs only to ask ``is``. No series stands in it twice.
    """

    time: int
    series: Sequence[Labels]
    values: NDArray[np.float64]
    """One for each series; without meaning where ``histograms`` has one."""
    vanished: Sequence[Labels] = ()
    """Series of the batch before that ended: each gets a stale marker at ``time``."""
    histograms: Mapping[int, Histogram] = field(default_factory=dict)
    """By the index of their series."""
    times: Mapping[int, int] = field(default_factory=dict)
    """Times of their own, by the index of the series, where a target gave them and they are honoured."""
    start_times: Mapping[int, int] = field(default_factory=dict)
    exemplars: Mapping[int, Sequence[Exemplar]] = field(default_factory=dict)


class TargetSink(Protocol):
    """Takes the batches of one target, in order of time, on the event loop's thread."""

    def write(self, batch: Batch) -> int:
        """Take in a batch and return how many of its series were new.

        Raises:
            OSError: nothing was taken; the scrape counts as failed.

        """
        ...

    def set_metadata(self, metric: str, metadata: Metadata) -> None: ...

    def close(self) -> None:
        """The target is no longer scraped; its last batch has ended its series already."""
        ...


@runtime_checkable
class ForewarnedSink(Protocol):
    """A ``TargetSink`` that can be told of many new series in parts, between which others get their turn."""

    def expect(self, series: Sequence[Labels]) -> None:
        """Prepare for series that the next batch has; the same objects come again there.

        Raises:
            OSError: they would not be taken.

        """
        ...


class Sink(Protocol):
    """Where scrapes go to: a storage, or a pipeline."""

    def target(self, labels: Labels) -> TargetSink:
        """Return what takes the batches of the target with these labels."""
        ...
