"""The storage against the plainest one there is: whatever is done to it, both hold the same samples."""

import asyncio
import dataclasses
import tempfile
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import Matcher, MatchOp, labels_of
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.samples import STALE, is_absent
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.tsdb import Options, Storage
from sextant._systems.prometheus.tsdb.core.options import HOUR, MINUTE
from tests.support.effort import scaled

pytestmark = pytest.mark.slow

EXAMPLES = scaled(30)
MEMORY = "/dev/shm"
"""Nothing here is about the disk, which would make up most of the time."""
START = 1_700_000_000_000
SERIES = [
    labels_of({"__name__": name, "job": job, **({"le": le} if le else {})})
    for name in ("requests", "errors", "size")
    for job in ("a", "b")
    for le in ("", "1", "+Inf")
]

values = st.one_of(
    st.sampled_from([0.0, -0.0, 1.0, STALE, float("nan"), float("inf"), 1e300]),
    st.floats(allow_nan=False),
    st.builds(
        lambda count, buckets: Histogram(
            1, float(count + 1), 0.5, 0.0, 1.0, {at: float(count) for at in buckets if count}
        ),
        st.integers(0, 50),
        st.sets(st.integers(-3, 3), max_size=3),
    ),
)
steps = st.lists(
    st.one_of(
        st.tuples(st.just("scrape"), st.sets(st.integers(0, len(SERIES) - 1)), st.integers(1, 40 * MINUTE), values),
        st.tuples(
            st.just("append"), st.sets(st.integers(0, len(SERIES) - 1), min_size=1), st.integers(1, MINUTE), values
        ),
        st.tuples(st.sampled_from(["turn", "blocks", "restart"])),
    ),
    min_size=1,
    max_size=30,
)
matchers = st.lists(
    st.builds(
        Matcher,
        st.sampled_from(["__name__", "job", "le", "none"]),
        st.sampled_from(MatchOp),
        st.sampled_from(["", "a", "requests", "a|b", "r.*", ".+", "1", "(size|errors)", "[^a]", ".*"]),
    ),
    max_size=3,
)


def plain(storage, wanted, start, end):
    """Return the samples of a storage with floats as their bits."""
    found = {}
    for group in storage.select(wanted, start, end):
        for row, labels in enumerate(group.labels):
            assert labels not in found
            histograms = group.histograms.get(row, {})
            bits = group.values[row].view(np.uint64).tolist()
            absent = is_absent(group.values[row]).tolist()
            found[labels] = {
                time: dataclasses.replace(histograms[at], reset_hint=CounterResetHint.UNKNOWN)
                if at in histograms
                else bits[at]
                for at, time in enumerate(group.times.tolist())
                if at in histograms or not absent[at]
            }
    return found


class Pair:
    """Both storages, and what a scrape of one target needs to remember."""

    def __init__(self):
        self.model = MemoryStorage()
        self.time = START
        self.scraped = ()

    def scrape(self, storage_target, chosen, pause, value):
        self.time += pause
        series = tuple(SERIES[number] for number in sorted(chosen))
        vanished = [labels for labels in self.scraped if labels not in series]
        is_histogram = isinstance(value, Histogram)
        numbers = np.arange(len(series), dtype=np.float64)
        numbers[:1] = 0.0 if is_histogram else value
        histograms = {0: value} if is_histogram and series else {}
        storage_target.write(Batch(self.time, series, numbers, vanished, histograms))
        for place, labels in enumerate(series):
            self.model.append([Sample(labels, self.time, histograms.get(place, float(numbers[place])))])
        self.model.append([Sample(labels, self.time, STALE) for labels in vanished])
        self.scraped = series


async def run(directory, plan, checks):
    pair = Pair()
    clock = VirtualClock(START / 1000 + 10 * 86400)
    options = Options(retention_time=0)
    storage, left = None, list(plan)
    while left:
        async with StandaloneHost("metrics", clock) as host:
            storage = Storage(directory, options)
            await storage.start(host)
            target = storage.target(())
            while left:
                kind, *details = left.pop(0)
                if kind == "scrape":
                    pair.scrape(target, *details)
                elif kind == "append":
                    chosen, pause, value = details
                    pair.time += pause
                    new = [Sample(SERIES[number], pair.time, value) for number in sorted(chosen)]
                    assert storage.append(new) == pair.model.append(new) == []
                elif kind == "turn":
                    storage._compactor.turn()
                elif kind == "blocks":
                    await storage.write_blocks()
                else:
                    break
            for wanted, first, length in checks:
                start = START + first
                expected = plain(pair.model, wanted, start, start + length)
                assert plain(storage, wanted, start, start + length) == expected
                everything = [wanted], 0, 1 << 60
                assert storage.series(*everything) == pair.model.series(*everything)
                assert storage.label_names(*everything) == pair.model.label_names(*everything)
                assert storage.label_values("le", *everything) == pair.model.label_values("le", *everything)
            assert not storage.damages
            await storage.stop()


@settings(max_examples=EXAMPLES)
@given(
    steps,
    st.lists(st.tuples(matchers, st.integers(-HOUR, 12 * HOUR), st.integers(0, 12 * HOUR)), min_size=1, max_size=3),
)
def test_both_hold_the_same(plan, checks):
    with tempfile.TemporaryDirectory(dir=MEMORY if Path(MEMORY).is_dir() else None) as directory:
        asyncio.run(run(Path(directory) / "data", plan, [([], -HOUR, 1 << 50), *checks]))
