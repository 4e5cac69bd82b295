"""Stored series with histograms, also among floats, are evaluated and encoded without an object for each sample."""

import pytest

from sextant._systems.prometheus.model.histogram_table import HistogramTable
from sextant._systems.prometheus.promql.evaluation import ranges
from sextant._systems.prometheus.web.result_json import render
from tests.support.promql_cases import queries
from tests.unit.prometheus.promql.test_promql_fast_paths import Plain, storage  # noqa: F401
from tests.unit.prometheus.promql.test_promql_range_equals_instant import fill
from tests.unit.prometheus.promql.test_promql_vectorized import END, ENGINE, assert_same, evaluate, per_window


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
async def test_range_functions_of_mixed_series_equal_their_reference(seed, storage, monkeypatch):  # noqa: F811
    await fill(storage, seed, "mixed")
    found = {query: evaluate(query, storage) for query in queries("mixed") if "[" in query}
    monkeypatch.setattr(ranges, "apply", per_window)
    for query, result in found.items():
        assert_same(result, evaluate(query, Plain(storage)), query)


@pytest.mark.ci
async def test_no_query_of_mixed_series_makes_objects(storage, monkeypatch):  # noqa: F811
    await fill(storage, 0, "mixed")
    histograms = HistogramTable.histograms

    def only_examples(table):
        assert len(table) == 1
        return histograms(table)

    monkeypatch.setattr(HistogramTable, "histograms", only_examples)
    monkeypatch.delattr(ranges, "apply_per_window")
    assert b'"buckets"' in render(ENGINE.instant("mixed[5m]", storage, END))[0]
    for query in queries("mixed"):
        if not query.startswith("count_values"):  # which makes a label of each histogram
            render(ENGINE.range(query, storage, 0, END, 15_000))
