"""Each vectorized function equals its reference on messy data, and messy data does not make it call the reference."""

import math
import os
import random
from bisect import bisect_left

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.histogram_table import HistogramTable
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import EVERYTHING, Engine, Options
from sextant._systems.prometheus.promql.columns import slices
from sextant._systems.prometheus.promql.columns.classic_histograms import bucket_quantiles
from sextant._systems.prometheus.promql.columns.histogram_windows import HISTOGRAM_FUNCTIONS
from sextant._systems.prometheus.promql.evaluation import ranges
from sextant._systems.prometheus.promql.histograms import arithmetic
from sextant._systems.prometheus.promql.values.samples import series_of
from tests.support.promql_cases import RANGE_FUNCTIONS, call
from tests.unit.prometheus.promql.test_promql_fast_paths import Plain, numbers_of, outcome, storage  # noqa: F401

pytestmark = pytest.mark.slow

SEEDS = range(60 if os.environ.get("SEXTANT_LONG") else 2)
ENGINE = Engine(Options(lookback=40_000), EVERYTHING)
SCRAPES, INTERVAL = 40, 10_000
END = SCRAPES * INTERVAL
CALLS = {name: call(name, "{}", window="") for name in RANGE_FUNCTIONS} | {
    "quantile_over_time": "quantile_over_time(time() % 7 / 4 - 0.25, {})",
    "predict_linear": "predict_linear({}, time())",
    "double_exponential_smoothing": "double_exponential_smoothing({}, 0.3, time() % 7 / 8 + 0.1)",
    "integral": "integral({}, time() % 4)",
}


def floats(rng, number):
    """Yield the values of a counter, a gauge, a mostly idle gauge or a constant, with oddities in most series."""
    oddities, counter = rng.sample([math.nan, math.nan, math.inf, -math.inf, STALE, 0.0], rng.randrange(4)), 0.0
    while True:
        counter = rng.uniform(0, 9) + counter * (rng.random() > 0.15)
        value = (counter, rng.uniform(-9, 9), rng.random() * (rng.random() < 0.2), 0.1)[number % 4]
        yield from [rng.choice(oddities)] * rng.choice([1, 1, 5]) if oddities and rng.random() < 0.1 else [value]


def histograms(rng, number):
    """Yield histograms of growing observations, with resets and changes of resolution, zero bucket or bounds."""
    custom = [(CUSTOM_BUCKETS, 0.0, bounds) for bounds in ((1.0, 2.0, 4.0), (0.5, 2.0, 4.0, 6.0))]
    layouts = [
        [(schema, threshold, ()) for schema in (0, 1, 2) for threshold in (0.001, 0.5)],
        [(1, threshold, ()) for threshold in (0.001, 0.3, 0.6)],
        custom,
        [custom[0], (0, 0.001, ())],
    ][number % 4]
    layout, observations, oddity = layouts[0], [], rng.choice([0.0, 0.0, math.nan, math.inf])
    gauge_share = rng.choice([0, 0, 0, 0.1, 1])
    while True:
        schema, threshold, bounds = layout = rng.choice(layouts) if rng.random() < 0.25 else layout
        observations *= rng.random() > 0.1
        observations += [rng.choice([-1, 1, 1]) * 2 ** rng.uniform(-3, 3) for _ in range(rng.randrange(3))]
        sides, outside = ({}, {}), [value for value in observations if abs(value) > threshold]
        for value in outside:
            side = sides[value < 0 and not bounds]
            index = sum(bound < value for bound in bounds) if bounds else math.ceil(math.log2(abs(value)) * 2**schema)
            side[index] = side.get(index, 0.0) + 1
        count, is_odd = float(len(observations)), len(observations) > 6
        hint = CounterResetHint.GAUGE if rng.random() < gauge_share else CounterResetHint.UNKNOWN
        totals = count + (is_odd and math.isnan(oddity)), math.fsum(observations) + (oddity if is_odd else 0.0)
        yield Histogram(schema, *totals, threshold, count - len(outside), *sides, bounds, hint)


def messy(rng, source):
    """Return a storage with series that share their timestamps, and others with jitter and gaps."""
    memory = MemoryStorage()
    for number in range(8):
        labels = labels_of({"__name__": "m", "n": str(number), "kind": str(number % 4)})
        times = range(0, END, INTERVAL)
        if rng.random() < 0.6:
            gap = rng.randrange(END)
            times = [time + rng.choice([0, 7, 3000]) for time in times if not gap < time < gap + 120_000]
        memory.append([Sample(labels, *sample) for sample in zip(times, source(rng, number), strict=False)])
    return memory


def per_window(name, samples, windows, notes):
    series = [*samples.mixed, *(one for block in samples.blocks for one in series_of(block))]
    return ranges.apply_per_window(name, series, windows, notes).without_empty_rows()


def evaluate(query, source, start=0, end=END + 60_000):
    return outcome(lambda: ENGINE.range(query, source, start, end, 15_000))


def assert_same(found, expected, query, tolerance=1e-10):
    assert found[0] == expected[0], query
    assert not list(found[1].keys() ^ expected[1].keys())[:3], query
    numbers = [found[1][key] for key in expected[1]]
    np.testing.assert_allclose(numbers, list(expected[1].values()), tolerance, tolerance, err_msg=query)


def compare(query, source):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ranges, "apply", per_window)
        expected = evaluate(query, source)
    assert expected[1] or "absent" in query, expected[0]
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(ranges, "apply_per_window")
        assert_same(evaluate(query, source), expected, query)


@pytest.mark.parametrize("seed", SEEDS)
def test_range_functions_of_floats(seed, monkeypatch):
    rng = random.Random(seed)
    memory = messy(rng, floats)
    if seed % 2:
        monkeypatch.setattr(slices, "BATCH_CELLS", 100)
        monkeypatch.setattr(ranges, "_BATCH_VALUES", 100)
    for form in CALLS.values():
        compare(form.format(rng.choice(["m[25s]", "m[1m]", "m[3m] offset 7s", "m[1m:7s]"])), memory)
    for modifier, names in (("anchored", ranges.ANCHORED), ("smoothed", ranges.SMOOTHED)):
        for name in names:
            compare(f"{name}(m[{rng.choice(['5s', '30s', '2m'])}] {modifier})", memory)


@pytest.mark.parametrize("seed", SEEDS)
def test_small_instant_queries_are_equal_to_the_last_bit(seed, monkeypatch):
    memory, queries = messy(random.Random(seed), floats), [form.format("m[3m]") for form in CALLS.values()]
    found = [evaluate(query, memory, 304_000, 304_000) for query in queries]
    monkeypatch.setattr(ranges, "apply", per_window)
    for query, result in zip(queries, found, strict=True):
        assert_same(result, evaluate(query, memory, 304_000, 304_000), query, 0)


@pytest.mark.parametrize("outlier", [1e18, -1e100, 1.7e308])
def test_outliers_leave_the_sums_of_other_windows_accurate(outlier):
    values = [0.1, outlier, outlier / 3, 0.3, *[0.0] * 9, *[0.7, 1e-9] * 9]
    memory = MemoryStorage()
    memory.append([Sample((("__name__", "m"),), at * INTERVAL, value) for at, value in enumerate(values)])
    for name in ("sum_over_time", "avg_over_time", "increase"):
        compare(f"{name}(m[1m])", memory)


@pytest.mark.parametrize(
    "values",
    [
        [1.2857142857142856, 1e17, 8.428571428571429],
        [0.1, -1e15, 3.7, -1e15, 9.2],
        [1e15 + 1, 1e15, 1e15 - 1, 1e15 + 1],
    ],
)
def test_an_ill_conditioned_regression_is_rounded_as_in_prometheus(values):
    memory = MemoryStorage()
    memory.append([Sample((("__name__", "m"),), 1000 + at * 3000, value) for at, value in enumerate(values)])
    compare("deriv(m[1m])", memory)
    compare("predict_linear(m[1m], 60)", memory)


@pytest.mark.parametrize("seed", SEEDS)
def test_range_functions_of_histograms(seed):
    rng = random.Random(seed)
    memory = messy(rng, histograms)
    for name in (*HISTOGRAM_FUNCTIONS, "last_over_time"):
        compare(f"{name}({rng.choice(['m[25s]', 'm[1m]', 'm[1m:13s]'])})", memory)


@pytest.mark.long(but_every=2)
@pytest.mark.parametrize("seed", SEEDS)
def test_range_modifiers_of_histograms(seed):
    rng = random.Random(seed)
    memory = messy(rng, histograms)
    for modifier, names in (("anchored", ranges.ANCHORED), ("smoothed", ranges.SMOOTHED)):
        for name in names:
            compare(f"{name}(m[{rng.choice(['5s', '30s', '1m'])}] {modifier})", memory)


@pytest.mark.parametrize("seed", SEEDS)
def test_aggregations_of_histograms(seed):
    memory, groups, expected = messy(random.Random(seed), histograms), {}, {}
    inputs = ENGINE.range("m", memory, 0, END, 15_000)
    for row, column in np.argwhere(inputs.present).tolist():
        groups.setdefault((inputs.labels[row][1:2], int(inputs.times[column])), []).append(
            inputs.histograms[row][column]
        )
    for where, members in groups.items():
        if len({member.schema == CUSTOM_BUCKETS for member in members}) == 1:
            expected |= {(*where, key): value for key, value in numbers_of(arithmetic.mean(members).result()).items()}
    notes, found = evaluate("avg by (kind) (m)", memory, 0, END)
    assert_same((notes, found), (notes, expected), "avg")


@pytest.mark.parametrize("seed", SEEDS)
def test_functions_of_single_histograms(seed):
    memory = messy(random.Random(seed), histograms)
    for form in ("quantile(time() % 11 / 10, {})", "fraction(time() % 7 - 3, time() % 11, {})", "stdvar({})"):
        compare("histogram_" + form.format("last_over_time(m[15s])"), memory)


@pytest.mark.parametrize("seed", SEEDS)
def test_arithmetic_on_histograms(seed):
    memory = messy(random.Random(seed), histograms)
    for form in ("{} + {}", "{} - {}", "{} / (time() % 4 - 1)", "1 / (time() % 4 - 1) * {}"):
        compare(form.format("last_over_time(m[15s])", "first_over_time(m[1m])"), memory)


def bucket_quantile(q, bounds, counts):
    """Prometheus' ``BucketQuantile``. It also returns the bounds of the buckets that decreased."""
    if len(bounds) < 2 or bounds[-1] != math.inf:
        return math.nan, []
    decreased = []
    for at in range(1, len(counts)):
        is_close = math.isclose(counts[at], counts[at - 1], rel_tol=2e-12)
        if is_close or counts[at] < counts[at - 1]:
            counts[at] = counts[at - 1]
            decreased += [] if is_close else [bounds[at]]
    rank = q * counts[-1]
    at = bisect_left(counts[:-1], 1, key=lambda count: count >= rank)
    if counts[-1] == 0 or at == len(bounds) - 1:
        return bounds[-2] if counts[-1] else math.nan, decreased
    if at == 0 and bounds[0] <= 0:
        return bounds[0], decreased
    start, before = (bounds[at - 1], counts[at - 1]) if at else (0, 0)
    return start + (bounds[at] - start) * ((rank - before) / (counts[at] - before)), decreased


@pytest.mark.parametrize("seed", SEEDS)
@np.errstate(all="ignore")
def test_quantiles_of_classic_histograms(seed):
    rng, bounds, shape = np.random.default_rng(seed), np.array([-1, 0.5, 1, 2, 4, 8, np.inf]), (20, 7, 11)
    counts, present = rng.choice([0, 0, 1, 2.5, 7, -1, 1e-14], shape).cumsum(axis=1), rng.random(shape) > 0.15
    counts[rng.random(shape) < 0.03 * (seed % 2)] = np.nan
    q = np.arange(11) / 10
    values, was_raised = bucket_quantiles(q, bounds, counts, present)
    for row, step in np.ndindex(values.shape):
        used = present[row, :, step]
        found = values[row, step], bounds[was_raised[row, :, step]].tolist()
        np.testing.assert_equal(found, bucket_quantile(q[step], bounds[used], counts[row, used, step]))


async def test_late_samples_gaps_and_new_schemas_stay_in_tables(storage, monkeypatch):  # noqa: F811
    rng = random.Random(0)
    series = [labels_of({"__name__": "m", "n": str(number)}) for number in range(4)]
    sources, sinks = [histograms(rng, 0) for _ in series], [storage.target(labels) for labels in series]
    for scrape in range(1, SCRAPES):
        for labels, source, sink in zip(series, sources, sinks, strict=True):
            late, histogram, time = next(source), next(source), scrape * INTERVAL
            if rng.random() < 0.1:
                sink.write(Batch(time, (), np.zeros(0), vanished=[labels]))
            else:
                sink.write(Batch(time, [labels], np.zeros(1), histograms={0: histogram}))
            if rng.random() < 0.1:
                assert storage.append([Sample(labels, time - 4000, late)]) == []
        if scrape == SCRAPES // 2:
            await storage.write_blocks()
    for query in ("histogram_count(sum(rate(m[1m])))", "resets(m[1m])"):
        with monkeypatch.context() as patch:
            patch.setattr(ranges, "apply", per_window)
            expected = evaluate(query, Plain(storage))
        with monkeypatch.context() as patch:
            patch.delattr(HistogramTable, "histograms")
            patch.delattr("sextant._systems.prometheus.tsdb.core.merge.MergedSeriesSet.read")
            assert_same(evaluate(query, storage), expected, query)
