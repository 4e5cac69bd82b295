"""The fast paths equal the plain ones: cached selections, ragged groups, histogram tables and sparse frames.

The oracle reads the same TSDB through the merge that compaction uses, with an object for each histogram, and evaluates
every series at every step.
"""

import math
import os
import random
import tracemalloc

import numpy as np
import orjson
import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.samples import ABSENT_BITS, STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import (
    EVERYTHING,
    Engine,
    Limits,
    QueryError,
    TooManySamplesError,
    parse_selector,
)
from sextant._systems.prometheus.promql import Options as QueryOptions
from sextant._systems.prometheus.promql.evaluation import evaluator, tiles
from sextant._systems.prometheus.promql.values import sparse
from sextant._systems.prometheus.tsdb import Options, Storage
from sextant._systems.prometheus.tsdb.core import narrow, scan, selection_cache
from sextant._systems.prometheus.tsdb.core.options import DAY, HOUR, MINUTE
from sextant._systems.prometheus.web.result_json import render
from tests.support.plain_selection import answer
from tests.support.promql_cases import RANGE_FUNCTIONS, VECTOR_FUNCTIONS, call

pytestmark = pytest.mark.slow

SCRAPES, INTERVAL = 120, 15_000
START = DAY - 60 * INTERVAL
END = START + SCRAPES * INTERVAL
FLOAT_QUERIES = [
    *(call(name, "c_total", "[1m]") for name in RANGE_FUNCTIONS + VECTOR_FUNCTIONS),
    "c_total",
    "c_total offset 2m",
    "c_total smoothed",
    "-c_total",
    'rate({__name__=~"c_total|g"}[1m])',
    "rate(c_total[1m] smoothed)",
    "increase(c_total[1m] anchored)",
    "timestamp(abs(g))",
    "quantile_over_time(time() % 7 / 7, g[2m])",
    "predict_linear(g[2m], 60)",
    "sum by (job) (rate(c_total[2m]))",
    "count without (pod) (g)",
    "quantile(0.3, g)",
    "topk(2, g)",
    'count_values("value", round(g, 40))',
    "scalar(sum(g))",
    "absent(g > 90)",
    "clamp_max(g, time() % 100)",
    'label_replace(g, "pod", "", "pod", ".*")',
    'label_join(g, "both", "-", "pod", "job")',
    "g / c_total",
    "g > bool 50",
    "g + fill(1) c_total",
    "g * on (job) group_left () sum by (job) (c_total)",
    "g + on (job) c_total",
    "(g > 50) or c_total or vector(1)",
    "c_total unless g < 30",
    f"g - on () group_left () sum(g @ {DAY / 1000})",
    "max_over_time(rate(c_total[1m])[3m:20s])",
    "max_over_time(count(g)[10m:1m])",
]
HISTOGRAM_QUERIES = [
    *(call(name, "h", "[1m]") for name in RANGE_FUNCTIONS),
    "h",
    "-h",
    "h * 2 + h",
    "h or g",
    'sum({__name__=~"h|g"})',
    "sum by (job) (h)",
    "avg by (job) (rate(h[2m]))",
    "sum(rate(h[2m]))",
    "limitk(100, h)",
    "histogram_count(rate(h[2m]))",
    "histogram_avg(sum by (job) (increase(h[2m])))",
    "histogram_sum(h)",
    "histogram_stddev(h)",
    "histogram_quantile(time() % 11 / 10, rate(h[2m]))",
    "histogram_quantile(0.9, sum by (job) (rate(h[2m])))",
    "histogram_quantile(time() % 7 / 4 - 0.25, h)",
    "histogram_fraction(time() % 7 - 3, time() % 11 / 4, rate(h[1m]))",
    "histogram_fraction(-Inf, 0.001, h)",
    "last_over_time(rate(h[1m])[2m:30s])",
]
RAW_QUERIES = ["c_total[10m]", "h[10m]", "g[10m:20s]", "g[5m] anchored"]


def histograms(rng, job):
    """Yield the histograms of a series, with counter resets and, for some, corner cases."""
    oddity = rng.choice(["", "", "", "", "gauge", "nan", "schema", "float", "wide zero"])
    sides = [{}, {}]
    zero = 0.0
    while True:
        if rng.random() < 0.06:
            sides, zero = [{}, {}], 0.0
        for _ in range(rng.randrange(4)):
            side = sides[job == "signed" and rng.random() < 0.5]
            bucket = rng.randrange(4) if job == "custom" else rng.randrange(-1 if oddity == "wide zero" else -5, 6)
            side[bucket] = side.get(bucket, 0.0) + rng.randrange(1, 9)
        zero += job != "custom" and rng.random() < 0.3
        total = zero + sum(sides[0].values()) + sum(sides[1].values())
        is_odd = rng.random() < 0.2
        if oddity == "float" and is_odd:
            yield total
            continue
        yield Histogram(
            CUSTOM_BUCKETS if job == "custom" else int(oddity == "schema" and is_odd),
            total + (oddity == "nan"),
            math.nan if oddity == "nan" else total * rng.uniform(-1, 2),
            0.0 if job == "custom" else 0.3 if oddity == "wide zero" else 0.001,
            zero,
            dict(sides[0]),
            dict(sides[1]),
            (-1.0, 0.5, 2.0) if job == "custom" else (),
            CounterResetHint.GAUGE if oddity == "gauge" else CounterResetHint.UNKNOWN,
        )


def pod(rng, storage, number):
    """Yield once per scrape interval, after storing the samples of a pod that may be short-lived or come back."""
    job = ("plain", "signed", "custom")[number % 3]
    names = [("c_total", "a"), ("g", "a"), ("h", "a"), ("c_total", "b"), ("h", "b")][: rng.choice([3, 5])]
    series = [labels_of({"__name__": name, "job": job, "pod": f"{number}{part}"}) for name, part in names]
    natives = {at: histograms(rng, job) for at, (name, _) in enumerate(names) if name == "h"}
    way, sink = rng.choice(["scrape", "scrape", "timestamps", "append"]), storage.target(series[0])
    born, lifetime, period = rng.randrange(SCRAPES), rng.choice([1, 3, 10, 30, 200]), rng.choice([40, 200, 200])
    counter, was_up = 0.0, False
    for scrape in range(SCRAPES):
        time = START + scrape * INTERVAL + number % 4 * 1000
        is_up = (scrape - born) % period < lifetime and rng.random() > 0.05
        counter = rng.randrange(50) + (counter if rng.random() > 0.05 else 0)
        values = [counter + at if name == "c_total" else rng.uniform(0, 100) for at, (name, _) in enumerate(names)]
        for at, source in natives.items():
            values[at] = next(source)
        if is_up and way == "append":
            storage.append([Sample(labels, time, value) for labels, value in zip(series, values, strict=True)])
            if rng.random() < 0.05:  # out of order, perhaps for a timestamp that has a sample
                late = time - rng.choice([7000, 2 * INTERVAL])
                storage.append([Sample(series[1], late, rng.random()), Sample(series[2], late, values[2])])
        elif is_up:
            native = {at: value for at, value in enumerate(values) if isinstance(value, Histogram)}
            floats = np.array([0.0 if at in native else value for at, value in enumerate(values)])
            times = {at: time - rng.randrange(9000) for at in (0, 2)} if way == "timestamps" else {}
            sink.write(Batch(time, series, floats, histograms=native, times=times))
        elif was_up and rng.random() < 0.7:
            sink.write(Batch(time, (), np.zeros(0), vanished=series))
        was_up = is_up
        yield


class Plain:
    def __init__(self, storage):
        self._storage = storage

    def select(self, matchers, start, end):
        return answer(self._storage.sources(start, end), matchers, start, end)


def numbers_of(sample):
    if not isinstance(sample, Histogram):
        return {"value": sample}
    kind = sample.schema, sample.zero_threshold, sample.custom_values, sample.reset_hint
    buckets = {(side, at): size for side in ("positive", "negative") for at, size in getattr(sample, side).items()}
    return {kind: sample.count, "sum": sample.sum, "zero": sample.zero_count} | buckets


def outcome(evaluate):
    try:
        result = evaluate()
    except QueryError as error:
        return str(error).partition(" {")[0], {}
    numbers = {}
    for row, column in np.argwhere(result.present).tolist():
        sample = result.histograms.get(row, {}).get(column, float(result.values[row, column]))
        where = result.labels[row], int(result.times[column])
        numbers |= {(*where, part): number for part, number in numbers_of(sample).items()}
    # Which of a group's series a warning about mixed schemas names depends on their order.
    return sorted({note.partition('"')[0] for note in (*result.warnings, *result.infos)}), numbers


def compare(monkeypatch, storage, query, evaluate):
    with monkeypatch.context() as patch:
        patch.setattr(sparse, "SMALL_FRAME", 1 << 40)
        patch.setattr(evaluator, "_COUNT_VALUES_STEPS", 0)
        notes, expected = outcome(lambda: evaluate(query, Plain(storage)))
    found_notes, found = outcome(lambda: evaluate(query, storage))
    assert found_notes == notes, query
    assert not list(found.keys() ^ expected.keys())[:3], query
    np.testing.assert_allclose([found[key] for key in expected], list(expected.values()), 1e-12, 1e-12, err_msg=query)


@pytest.fixture
async def storage(tmp_path):
    async with StandaloneHost("metrics") as host:
        opened = Storage(tmp_path / "data", Options(retention_time=0, out_of_order_window=HOUR))
        await opened.start(host)
        yield opened
        await opened.stop()


@pytest.mark.parametrize("seed", range(40 if os.environ.get("SEXTANT_LONG") else 4))
@pytest.mark.long(but_every=4)
async def test_fast_paths_equal_the_plain_ones(seed, storage, monkeypatch):
    rng = random.Random(seed)
    monkeypatch.setattr(sparse, "SMALL_FRAME", rng.choice([16, 128]))
    monkeypatch.setattr(sparse, "MAX_CELLS_PER_SAMPLE", 1 + seed % 2)
    monkeypatch.setattr(selection_cache, "SEGMENT_SAMPLES_PER_COLUMN_BLOCK", 8 if seed % 3 == 1 else 8192)
    monkeypatch.setattr(narrow, "MAX_SERIES", 1000 if seed % 4 < 2 else 0)
    monkeypatch.setattr(tiles, "_SHORT_SERIES", 4)
    monkeypatch.setattr(scan, "MIN_MATRIX", rng.choice([8, 2048]))
    monkeypatch.setattr(scan, "MAX_RAGGED", rng.choice([500, 1 << 20]))
    engine = Engine(QueryOptions(lookback=MINUTE, removes_names_late=seed % 4 == 3), EVERYTHING)
    pods = [pod(rng, storage, number) for number in range(9)]
    for scrape in range(SCRAPES):
        for one in pods:
            next(one)
        if scrape in (30, 70, 90):
            await storage.write_blocks()
        if scrape == 100 and seed % 2:
            await storage.delete([parse_selector('{pod=~"[12]a"}')], START + 5 * MINUTE, END - 7 * MINUTE)
        # Queries between appends fill the caches, which must notice every change.
        for query in ["h or g", rng.choice(FLOAT_QUERIES + HISTOGRAM_QUERIES)] if scrape % 5 == 0 else ():
            now = START + scrape * INTERVAL + 5000
            compare(monkeypatch, storage, query, lambda text, source, now=now: engine.instant(text, source, now))
    for query in (FLOAT_QUERIES + HISTOGRAM_QUERIES)[seed // 2 % 2 :: 2]:
        compare(monkeypatch, storage, query, lambda text, source: engine.range(text, source, START, END, 23_000))
    for query in RAW_QUERIES:
        compare(monkeypatch, storage, query, lambda text, source: engine.instant(text, source, END - 10 * MINUTE))


@pytest.mark.parametrize("seed", range(40 if os.environ.get("SEXTANT_LONG") else 4))
@pytest.mark.long(but_every=4)
async def test_the_series_of_one_target_have_exactly_the_results_of_the_general_evaluation(seed, storage):
    rng, engine = random.Random(seed), Engine(QueryOptions(lookback=MINUTE, removes_names_late=seed % 4 == 3))
    kinds = ["steady", "young", "zero", "reset", "odd", "stale"]
    series = [labels_of({"__name__": kind, "n": str(number)}) for kind in kinds for number in range(1 + seed % 3 * 2)]
    sink, values = storage.target(()), np.array([1e6 * (labels[0][1] == "steady") for labels in series])
    for scrape in range(SCRAPES):
        values += [rng.random() * (labels[0][1] != "zero") for labels in series]
        special = {"reset": 0.0, "odd": rng.choice([math.inf, math.nan]), "stale": STALE} if scrape % 50 == 49 else {}
        row = np.array([special.get(labels[0][1], value) for labels, value in zip(series, values, strict=True)])
        if not 80 < scrape < 87:
            sink.write(Batch(START + scrape * INTERVAL + rng.randrange(3000), series, row))
        if scrape in (30, 70):
            await storage.write_blocks()
    storage.append([Sample(series[0], END, 2e6)])
    forms = ["{}", "{} offset 1m", "rate({}[1m])", "increase({}[35s])", "irate({}[1m])", "max_over_time({}[1m])"]
    for query in (form.format(kind) for form in forms for kind in [*kinds, "missing"]):
        for _ in range(4):
            start = rng.randrange(START - MINUTE, END)
            end = start + rng.choice([0, 2 * MINUTE, 15 * MINUTE])
            found, expected = (engine.range(query, source, start, end, 20_000) for source in (storage, Plain(storage)))
            assert render(found) == render(expected), query
            assert (found.infos, found.samples) == (expected.infos, expected.samples), query


async def test_many_targets_with_failed_scrapes_and_late_samples_are_read_as_one_group(storage):
    rng, selector = random.Random(1), parse_selector('m{n!="1"}')
    targets = [[labels_of({"__name__": "m", "n": str(n), "of": str(of)}) for n in range(4)] for of in range(6)]
    sinks = [storage.target(()) for _ in targets]
    for scrape in range(80):
        now = START + scrape * INTERVAL
        for number, series in enumerate(targets):
            if rng.random() < 0.05:  # a reload moves the series to a new column block
                sinks[number] = storage.target(())
            kept = rng.choice([1, 3, 4, 4, 4])
            sinks[number].write(Batch(now + number, series[:kept], np.arange(kept) + rng.random(), series[kept:3]))
        storage.append([Sample(rng.choice(targets)[0], now - 20_000, rng.random())])
        if scrape in (25, 65):
            await storage.write_blocks()
        start = START + rng.randrange(-2, scrape + 1) * INTERVAL + rng.randrange(6)
        end = rng.choice([now + 5, start + 2 * INTERVAL])
        (group,) = storage.select(selector, start, end).columns()
        owners = [labels for labels, count in zip(group.labels, group.counts, strict=True) for _ in range(count)]
        found = sorted(zip(owners, group.times, group.values.view(np.uint64), strict=True), key=lambda row: row[0])
        assert found == sorted(
            (labels, time, bits)
            for plain in Plain(storage).select(selector, start, end)
            for labels, row in zip(plain.labels, plain.values.view(np.uint64), strict=True)
            for time, bits in zip(plain.times, row, strict=True)
            if bits != ABSENT_BITS
        )


async def test_instant_selectors_find_the_newest_appended_samples(storage, monkeypatch):
    rng, engine = random.Random(1), Engine(QueryOptions(lookback=MINUTE))
    for now in range(START, END, 2 * INTERVAL):
        value = rng.choice([rng.random(), rng.random(), math.nan, STALE, Histogram(0, 1.0, 1.0, positive={0: 1.0})])
        series = labels_of({"__name__": "m", "n": rng.choice("abc")})
        storage.append([Sample(series, now - rng.choice([0, 0, 45_000]), value)])
        for at in (now - 1, now, now + MINUTE - 1):
            compare(monkeypatch, storage, "m", lambda text, source, at=at: engine.instant(text, source, at))


async def test_selections_are_reused_and_release_what_is_gone(storage):
    def select():
        return storage.selections.get(storage.sources(0, DAY), parse_selector("m"), 0, DAY)

    storage.append([Sample(labels_of({"__name__": "m"}), 1000, 1.0)])
    first = select()
    storage.append([Sample(labels_of({"__name__": name}), 2000, 1.0) for name in ("m", "other")])
    assert select() is first
    storage.append([Sample(labels_of({"__name__": "m", "new": "1"}), 3000, 1.0)])
    assert select().merged.count == 2
    await storage.write_blocks()
    storage.selections.expire(storage.sources(0, DAY), 0)
    assert len(storage.selections) == 0


async def test_a_selection_in_parts_is_located_once_and_notices_changes(storage, monkeypatch):
    def select():
        return storage.selections.get(storage.sources(0, DAY), parse_selector("m"), 0, DAY)

    series = [labels_of({"__name__": "m", "n": name}) for name in "abc"]
    storage.target(()).write(Batch(1000, series, np.zeros(3), histograms={1: Histogram()}))
    (head,), located = storage.sources(0, DAY), []
    locate = head.locate
    monkeypatch.setattr(head, "locate", lambda refs, *times: located.extend(refs) or locate(refs, *times))
    first = select()
    assert len(first.parts) == 2
    assert sorted(located) == [0, 1, 2]
    await storage.delete([parse_selector("m")], 2000, 3000)
    storage.append([Sample(labels_of({"__name__": "other"}), 1000, 1.0)])
    head.index.touch(head.select(parse_selector("m")))
    assert select() is first
    storage.target(()).write(Batch(2000, series[:1], np.ones(1)))
    assert select() is not first


@pytest.fixture(scope="module")
def churn():
    """6,000 series of 10 samples, one after another over 7 days."""
    storage = MemoryStorage()
    for number in range(6000):
        labels, born = labels_of({"__name__": "cpu_total", "pod": f"p{number}"}), number * (7 * DAY // 6000)
        storage.append([Sample(labels, born + at * 9000, at * 9.0 if at < 10 else STALE) for at in range(11)])
    return storage


@pytest.mark.long
def test_short_lived_series_cost_what_their_samples_cost(churn):
    tracemalloc.start()
    try:
        result = Engine().range("sum(rate(cpu_total[5m]))", churn, 0, 7 * DAY, MINUTE, Limits(max_samples=100_000))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert result.present.sum() == 10_080
    assert result.peak_samples < 60_000
    assert peak < 30 << 20  # a cell for each series and step would take 520 MiB


@pytest.mark.ci
def test_the_sample_limit_counts_the_samples_that_exist(churn):
    limits = Limits(max_samples=70_000)
    assert Engine().instant("max_over_time(count(cpu_total)[7d:1m])", churn, 7 * DAY, limits).values.tolist() == [[1]]
    raw = orjson.loads(render(Engine().instant("cpu_total[8d]", churn, 7 * DAY, limits))[0])["result"]
    assert (len(raw), raw[1]["values"][:2]) == (6000, [[100.8, "0"], [109.8, "9"]])
    graph = orjson.loads(render(Engine().range("cpu_total", churn, 0, 7 * DAY, MINUTE, limits))[0])["result"]
    assert (len(graph), graph[1]) == (
        6000,
        {"metric": {"__name__": "cpu_total", "pod": "p1"}, "values": [[120, "18"], [180, "72"]]},
    )
    with pytest.raises(TooManySamplesError):
        Engine().range("count(cpu_total)", churn, 0, 7 * DAY, MINUTE, Limits(max_samples=8000))
