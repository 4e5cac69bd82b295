"""Seeded samples of a cluster's targets, with scrape offsets, jitter, failed scrapes, resets, NaN and churn."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import compress

import numpy as np
from numpy.typing import NDArray

from bench.prometheus._fleet_series import BOUNDS, CONSTANT, COUNTER, GAUGE, MINUTES, Metric, exposed
from sextant._shared.promlib.columns.keys import encode_key
from sextant._shared.promlib.model.batch import Batch, ExplicitTimes
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import NAME, Labels, labels_of
from sextant._shared.promlib.prompb import V1
from sextant._shared.wire.proto.codec import encode_varint, length_delimited
from sextant._systems.prometheus.model.samples import ABSENT, STALE, is_absent
from sextant._systems.prometheus.remote.compression import pack
from sextant._systems.prometheus.remote.histograms import to_message
from sextant._systems.prometheus.tsdb.core.options import MINUTE

START = 1_750_003_200_000
"""The time of the first scrapes, which is the start of a block's range."""
END = START + MINUTES * MINUTE
INTERVAL = 30_000
"""The interval of rules and scrapes in kube-prometheus, which scrapes node_exporter twice as often."""
_BUCKET_SHARES = np.array([0.3, 0.4, 0.2, 0.06, 0.03, 0.009, 6e-4, 2e-4, 1e-4, 5e-5, 5e-5])
_SAMPLE = np.dtype([("opening", "S3"), ("value", "<f8"), ("time", "S7")])
"""A sample in a remote write request."""


@dataclass(frozen=True, slots=True)
class History:
    """The samples of a target or a rule, with a row for each scrape and a column for each series, or ``ABSENT``."""

    series: Sequence[Labels]
    times: NDArray[np.int64]
    values: NDArray[np.float64]
    histograms: Mapping[int, Histogram] = field(default_factory=dict)
    """The native histograms of the first series, by row."""
    appended: Sequence[int] = ()
    """The rows that are stored one sample at a time, as late samples and the results of rules are."""

    def batches(self, start: int, end: int) -> Iterator[Batch]:
        """Yield the scrapes from ``start`` up to ``end``, as the scrape manager passes them to the storage."""
        present, series = ~is_absent(self.values), None
        for row in range(*self.times.searchsorted([start, end])):
            time, before, vanished = int(self.times[row]), present[max(row - 1, 0)], []
            if series is None or (present[row] != before).any():
                series = tuple(compress(self.series, present[row].tolist()))
                vanished = list(compress(self.series, (before & ~present[row]).tolist()))
            histograms = {0: self.histograms[row]} if row in self.histograms else {}
            count = len(series) if row in self.appended else 0
            times = ExplicitTimes(np.arange(count), np.full(count, time))
            yield Batch(time, series, self.values[row, present[row]], vanished, histograms, times)

    def write_requests(self) -> Iterator[bytes]:
        """Encode the same samples and stale markers for remote write 1.0."""
        present = ~is_absent(self.values.T)
        samples = np.zeros(present.shape, _SAMPLE)
        samples["opening"], samples["value"] = b"\x12\x10\x09", np.where(present, self.values.T, STALE)
        samples["time"] = [b"\x10" + encode_varint(time) for time in self.times.tolist()]
        present[:, 1:] |= present[:, :-1].copy()
        encoded = [row[is_sent].tobytes() for row, is_sent in zip(samples, present, strict=True)]
        if self.histograms:
            encoded[0] = b""
            for row, histogram in self.histograms.items():
                to_message(histogram, int(self.times[row]), message := V1["Histogram"]())
                encoded[0] += length_delimited(b"\x22", message.SerializeToString())
        pairs = zip(self.series, encoded, strict=True)
        series = [length_delimited(b"\x0a", encode_key(labels) + own) for labels, own in pairs if own]
        for first in range(0, len(series), 200):
            yield pack(b"".join(series[first : first + 200]))


def _scrape_times(random: np.random.Generator, interval: int) -> NDArray[np.int64]:
    times = np.arange(START + random.integers(interval - 100), END, interval)
    return times + random.integers(3, 80, len(times)) * (random.random(len(times)) < 0.1)


def _columns(
    metric: Metric, random: np.random.Generator, rows: int, restart: int
) -> Iterator[tuple[dict[str, str], NDArray[np.float64]]]:
    """Yield the additional labels and the values of a metric's series. Counters are reset at the row ``restart``."""
    if metric.kind == CONSTANT:
        yield {}, np.full(rows, float(metric.size))
        return
    size, digits, seconds = metric.size * random.uniform(0.7, 1.3), 0 if metric.size > 4 else 4, MINUTES * 60 / rows
    if metric.kind == GAUGE:
        yield {}, (size * (1 + random.normal(0, 0.002, rows).cumsum())).round(digits)
    elif metric.kind == COUNTER:
        totals = (random.uniform(0.5, 1.5, rows).cumsum() + 5000) * size * seconds
        totals[restart:] -= totals[restart - 1]
        yield {}, totals.round(digits)
    else:
        buckets = random.poisson(_BUCKET_SHARES * size * seconds, (rows, len(BOUNDS))).cumsum(1).cumsum(0) * 1.0
        buckets[restart:] -= buckets[restart - 1]
        name = metric.labels[NAME]
        yield from (({NAME: f"{name}_bucket", "le": bound}, buckets[:, at]) for at, bound in enumerate(BOUNDS))
        yield {NAME: f"{name}_count"}, buckets[:, -1]
        yield {NAME: f"{name}_sum"}, buckets[:, -1] * 0.043


def _scraped(number: int, target: Mapping[str, str], metrics: Sequence[Metric]) -> History:
    """Return a target's samples. One in 13 restarts, one in 11 fails for a while, and one in 7 skips a scrape."""
    random = np.random.default_rng(number)
    times = _scrape_times(random, INTERVAL // 2 if target["job"] == "node-exporter" else INTERVAL)
    if number % 7 == 2:
        times = np.delete(times, random.integers(len(times)))
    restart = int(random.integers(1, len(times))) if number % 13 == 5 else len(times)
    series, columns, lives = [labels_of({NAME: "up", **target})], [np.ones(len(times))], [(0.0, float(MINUTES))]
    for metric in metrics:
        for labels, column in _columns(metric, random, len(times), restart):
            series.append(labels_of({**target, **metric.labels, **labels}))
            columns.append(column)
            lives.append(metric.minutes)
    values, minutes, (born, ended) = np.column_stack(columns), (times[:, None] - START) / MINUTE, np.array(lives).T
    values[(minutes < born) | (minutes >= ended)] = ABSENT
    if number % 11 == 1:
        failed = values[random.integers(len(times)) :][: random.integers(1, 8)]
        failed[:, 0], failed[:, 1:] = 0, ABSENT
    pairs: dict[tuple[str, str], tuple[str, str]] = {}
    return History([tuple(map(pairs.setdefault, labels, labels, strict=False)) for labels in series], times, values)


def _application(job: str, number: int) -> History:
    """Return a native histogram, a gauge and a counter. One instance in three has a NaN, and what ``job`` names."""
    random, is_odd = np.random.default_rng([len(job), number]), number % 3 == 0
    times = _scrape_times(random, INTERVAL // 2)
    if is_odd and job == "late" and number % 2:
        times = np.delete(times, slice(150, 180))
    seconds = random.lognormal(-3, 0.7, (len(times), 50))
    indexes, histograms = np.ceil(np.log2(seconds) * 8).astype(int), {}
    for row in range(len(times)):
        schema = 2 if is_odd and job == "rescaled" and row > 170 + number * 10 else 3
        counts = np.bincount(-(-indexes[: row + 1].ravel() >> 3 - schema) + 150).tolist()
        buckets = {index - 150: float(count) for index, count in enumerate(counts) if count}
        total = float(seconds[: row + 1].sum())
        histograms[row] = Histogram(schema, float(sum(counts)), total, positive=buckets, negative={})
    values = np.column_stack([np.zeros(len(times)), seconds.mean(axis=1), random.poisson(50, len(times)).cumsum()])
    if is_odd:
        values[random.integers(100, 250), 1] = np.nan
    names = ("app_latency_seconds", "app_error_ratio", "app_requests_total")
    series = [labels_of({NAME: name, "job": job, "instance": f"app-{number}"}) for name in names]
    is_late = is_odd and job == "late" and not number % 2
    return History(series, times, values, histograms, range(5, len(times), 23) if is_late else ())


def histories(hosts: int) -> list[History]:
    """Return the samples of all targets of a cluster, and of two applications with twelve instances."""
    targets = enumerate(exposed(hosts))
    scraped = [_scraped(number, labels | {"cluster": "main"}, metrics) for number, (labels, metrics) in targets]
    return scraped + [_application(job, number) for job in ("late", "rescaled") for number in range(12)]
