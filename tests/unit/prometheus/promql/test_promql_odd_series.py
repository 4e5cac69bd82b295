"""Only an odd series takes a slow path: one with histograms among floats, or with late or deleted samples."""

import random

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import parse_selector
from sextant._systems.prometheus.promql.evaluation import instant, operators, ranges
from sextant._systems.prometheus.promql.values.histogram_cells import as_columns
from sextant._systems.prometheus.tsdb.core import scan
from tests.unit.prometheus.promql.test_promql_fast_paths import Plain, numbers_of, storage  # noqa: F401
from tests.unit.prometheus.promql.test_promql_vectorized import (
    END,
    ENGINE,
    INTERVAL,
    SCRAPES,
    assert_same,
    evaluate,
    histograms,
    messy,
)

pytestmark = pytest.mark.slow

SERIES = [labels_of({"__name__": "m", "n": str(number)}) for number in range(30)]


def spy(monkeypatch, owner, name):
    """Return a list that gets the arguments of each call."""
    calls, function = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(arguments) or function(*arguments))
    return calls


@pytest.mark.parametrize("is_scraped", [True, False])
@pytest.mark.parametrize("oddity", ["histogram", "mixed", "deleted"])
async def test_the_storage_reads_an_odd_series_apart(oddity, is_scraped, storage, monkeypatch):  # noqa: F811
    sink, source = storage.target(()), histograms(random.Random(0), 0)
    for scrape in range(1, SCRAPES):
        time, values = scrape * INTERVAL, np.arange(30.0) * scrape
        odd = {7: next(source)} if oddity == "histogram" or (oddity == "mixed" and scrape > 20) else {}
        if is_scraped:
            sink.write(Batch(time, SERIES, values, histograms=odd))
        else:
            storage.append([Sample(labels, time, odd.get(at, values[at])) for at, labels in enumerate(SERIES)])
        ENGINE.instant("m", storage, time)  # a cached selection must notice the change
    if oddity == "deleted":
        await storage.delete([parse_selector('{n="7"}')], 0, END // 2)
    scans = spy(monkeypatch, scan, "_Scan")
    for _ in ("head", "block"):
        for query, start in (("m", END), ("m", 0), ("rate(m[1m])", END), ("sum by (n) (rate(m[1m]))", 0)):
            assert_same(evaluate(query, storage, start, END), evaluate(query, Plain(storage), start, END), query)
        await storage.write_blocks()
    assert {selection.merged.count for selection, *_ in scans} == {1}


async def test_a_late_sample_leaves_a_narrow_selection_narrow(storage, monkeypatch):  # noqa: F811
    sink = storage.target(())
    for scrape in range(1, 9):
        scraped = SERIES[: 2 if scrape == 5 else 3]
        sink.write(Batch(scrape * INTERVAL, scraped, np.full(len(scraped), float(scrape))))
    assert storage.append([Sample(SERIES[1], 44_000, 99.0), Sample(SERIES[2], 50_000, 0.0)]) == []
    monkeypatch.delattr(scan, "_segments")
    assert evaluate("rate(m[1m])", storage) == evaluate("rate(m[1m])", Plain(storage))


def test_a_mixed_series_leaves_other_histograms_in_tables(monkeypatch):
    memory = messy(random.Random(0), histograms)
    memory.append([Sample(SERIES[0], at * INTERVAL, Histogram() if at > 9 else 1.0) for at in range(SCRAPES)])
    slow = spy(monkeypatch, ranges, "apply_per_window")
    monkeypatch.delattr(instant, "map_histograms")
    monkeypatch.delattr(operators.Operand, "samples")
    for query in ("histogram_stddev(rate(m[1m]) * 2)", "m > 0", "m / m", "m * on () group_left m{kind=''}"):
        assert evaluate(query, memory)[1]
    assert {series.labels for _, all_series, *_ in slow for series in all_series} == {SERIES[0]}


@pytest.mark.parametrize("op", ["+", "-", "*", "/", "%", "==", "!=", ">", "</"])
@np.errstate(all="ignore")
def test_operators_on_mixed_samples_equal_their_reference(op):
    rng, shape = np.random.default_rng(0), (6, 30)
    sources = [histograms(random.Random(row), row) for row in range(shape[0])]
    natives = np.array([[[next(source) for _ in range(shape[1])] for source in sources] for _ in "lr"])
    natives[rng.random(natives.shape) < 0.4] = None
    floats, present = rng.integers(-1, 3, natives.shape).astype(float), rng.random(shape) < 0.9
    left, right = (operators.Operand(floats[side], present, as_columns(natives[side])) for side in (0, 1))
    found, notes = operators.of_operands(op, left, right), {}
    results = np.full(shape, None) if found.histograms is None else found.histograms.objects()
    for cell in zip(*(present & (left.is_histogram | right.is_histogram | (op == "</"))).nonzero(), strict=True):
        result, note = operators.of_samples(op, *(natives[side][cell] or float(floats[side][cell]) for side in (0, 1)))
        notes |= {cell[1]: note} if note else {}
        assert (found.kept[cell], found.failed[cell]) == (result is not None, bool(note) and result is None)
        assert numbers_of(results[cell]) == pytest.approx(numbers_of(result), nan_ok=True)
    assert found.notes == notes
