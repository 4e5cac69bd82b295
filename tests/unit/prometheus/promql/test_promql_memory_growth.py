"""A query's memory does not grow with the square of its series, and it leaves no remote series behind."""

import tracemalloc
from contextlib import contextmanager
from types import SimpleNamespace

import numpy as np
import pytest

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.model.samples import ABSENT, STALE, SeriesGroup
from sextant._systems.prometheus.model.storage import PartialResult
from sextant._systems.prometheus.promql import Engine, Limits, QueryError, TooManySamplesError
from sextant._systems.prometheus.promql.histograms.vectors import are_same

PODS = [labels_of({"__name__": "a", "job": "j", "pod": str(number)}) for number in range(1000)]
FLOATS = SeriesGroup(PODS, np.array([0]), np.ones((len(PODS), 1)))


def storage_of(groups):
    return SimpleNamespace(select=lambda *_: groups)


@contextmanager
def allocating_at_most(mebibytes):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] <= mebibytes << 20
    finally:
        tracemalloc.stop()


def test_a_many_to_many_match_is_refused_before_series_are_paired():
    with allocating_at_most(8), pytest.raises(QueryError, match="many-to-many"):
        Engine().instant("a * on (job) group_left (pod) a", storage_of([FLOATS]), 0)


@pytest.mark.slow
def test_a_join_with_changing_partners_keeps_to_the_sample_limit():
    times = np.arange(1000) * 1000
    versions = [labels_of({"__name__": "b", "job": "j", "version": f"{number:02}"}) for number in range(20)]
    is_current = np.eye(20, dtype=np.bool_).repeat(50, axis=1)
    groups = {
        "a": SeriesGroup(PODS[:100], times, np.ones((100, 1000))),
        "b": SeriesGroup(versions, times, np.where(is_current, 2.0, STALE)),
    }
    storage = SimpleNamespace(select=lambda matchers, *_: [groups[matchers[0].value]])
    query = "sum by (version) (a * on (job) group_left (version) b)"
    with allocating_at_most(12):  # all pairs at all steps take over 50 MiB
        result = Engine().range(query, storage, 0, 999_000, 1000, Limits(max_samples=150_000))
    np.testing.assert_equal(np.where(result.present, result.values, 0), 200 * is_current)
    with pytest.raises(TooManySamplesError):
        Engine().range(query, storage, 0, 100_000, 50_000, Limits(max_samples=400))


@pytest.mark.slow
def test_histograms_with_unlike_buckets_are_summed_without_one_wide_table():
    buckets = [dict.fromkeys(range(3 * row, 3 * row + 3), 1.0) for row in range(len(PODS))]
    histograms = {row: {0: Histogram(8, 3.0, 1.0, positive=own, negative={})} for row, own in enumerate(buckets)}
    group = SeriesGroup(PODS, FLOATS.times, np.full((len(PODS), 1), ABSENT), histograms)
    with allocating_at_most(70):
        result = Engine().instant("sum(a)", storage_of([group]), 0)
    assert result.histograms[0][0].positive == dict.fromkeys(range(3 * len(PODS)), 1.0)


def test_only_the_tables_that_meet_are_paired():
    (table,) = HistogramCells.of([Histogram(0, 1.0, 1.0, positive={0: 1.0}, negative={})]).tables
    cells = HistogramCells(np.array([1999, -1, 0]), (table,) * 2000)
    with allocating_at_most(8):
        assert are_same(cells, cells).tolist() == [True, False, True]


def test_the_label_cache_keeps_no_series_of_remote_read():
    engine = Engine()
    assert engine.instant("sum by (job) (a)", storage_of(PartialResult([FLOATS], [])), 0).values.item() == len(PODS)
    assert engine.label_cache.size == 0
