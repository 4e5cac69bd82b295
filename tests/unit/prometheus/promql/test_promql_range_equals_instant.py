"""A range query equals the instant query at each of its steps, bit for bit."""

import os
import random
from itertools import groupby

import numpy as np
import orjson
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import EVERYTHING, Engine, Options
from sextant._systems.prometheus.promql.columns import slices
from sextant._systems.prometheus.promql.summation import histograms, kahan
from sextant._systems.prometheus.promql.values import sparse
from sextant._systems.prometheus.promql.windows import overtime
from sextant._systems.prometheus.web.result_json import render
from tests.support.promql_cases import INTERVAL, METRICS, SCRAPES, queries, samples
from tests.unit.prometheus.promql.test_promql_fast_paths import storage  # noqa: F401

ENGINE = Engine(Options(lookback=40_000), EVERYTHING)
STEPS = range(20_000, SCRAPES * INTERVAL + 30_000, 67_000)
SEEDS = range(10 if os.environ.get("SEXTANT_LONG") else 2)


def points(result):
    """Return the samples as the API writes them, by series and time. Equal texts are equal bits."""
    document = orjson.loads(render(result)[0])
    if document["resultType"] == "scalar":
        return {("{}", document["result"][0]): document["result"][1]}
    found = {}
    for series in document["result"]:
        metric = str(series.pop("metric"))
        for kind, own in series.items():
            found |= {(metric, time): value for time, value in (own if kind.endswith("s") else [own])}
    return found


def differences(query, source):
    graph = points(ENGINE.range(query, source, STEPS[0], STEPS[-1], STEPS.step))
    instants = {key: value for time in STEPS for key, value in points(ENGINE.instant(query, source, time)).items()}
    return [(key, graph.get(key), instants.get(key)) for key in graph | instants if graph.get(key) != instants.get(key)]


async def fill(tsdb, seed, metric):
    """Store a metric in two blocks and the head, by scrapes or by appends."""
    own = [sample for sample in samples(seed, 0) if sample.labels[0][1] == metric]
    sink = tsdb.target(())
    for time, group in groupby(own, lambda sample: sample.time):
        scraped = list(group)
        if time in (15 * INTERVAL, 30 * INTERVAL):
            await tsdb.write_blocks()
        if seed % 2:
            assert tsdb.append(scraped) == []
            continue
        native = {at: one.value for at, one in enumerate(scraped) if isinstance(one.value, Histogram)}
        floats = np.array([0.0 if at in native else one.value for at, one in enumerate(scraped)])
        sink.write(Batch(time, [one.labels for one in scraped], floats, histograms=native))
    assert tsdb.blocks()


@pytest.mark.parametrize("metric", METRICS)
@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=pytest.mark.long if seed else pytest.mark.ci) for seed in SEEDS]
)
async def test_every_function_aggregation_and_operator(seed, metric, storage, monkeypatch):  # noqa: F811
    if seed % 2:  # divide the work as in a large query
        monkeypatch.setattr(sparse, "SMALL_FRAME", 16)
        monkeypatch.setattr(sparse, "MAX_CELLS_PER_SAMPLE", 0)
        monkeypatch.setattr(slices, "BATCH_CELLS", 300)
        monkeypatch.setattr(kahan, "_CACHED_NUMBERS", 50)
        monkeypatch.setattr(kahan, "_WIDE_ROW", 4)
        monkeypatch.setattr(histograms, "_NUMBERS_PER_ROUND", 2000)
    await fill(storage, seed, metric)
    assert len(ENGINE.range(metric, storage, STEPS[0], STEPS[-1], STEPS.step).labels) == METRICS[metric][0]
    assert {query: found[0] for query in queries(metric) if (found := differences(query, storage))} == {}


@pytest.mark.parametrize(("count", "query"), [(10, "sum(share) == 1"), (2000, "avg(share) == 0.1")])
def test_a_graph_of_tenths_agrees_with_its_alert(count, query):
    memory = MemoryStorage()
    memory.append([Sample(labels_of({"__name__": "share", "i": str(i)}), 0, 0.1) for i in range(count)])
    assert ENGINE.range(query, memory, 0, 30_000, 10_000).present.tolist() == [[True] * 4]


@pytest.mark.parametrize("spread", [0, 6, 12, 40])
@pytest.mark.parametrize("name", ["sum", "avg", "stdvar"])
def test_long_windows_equal_the_loop_over_their_samples(name, spread):
    rng, memory = random.Random(spread), MemoryStorage()
    values = [rng.uniform(-1, 2) * 10 ** rng.uniform(0, spread) for _ in range(900)]
    memory.append([Sample((("__name__", "m"),), at * 1000, value) for at, value in enumerate(values, 1)])
    loop = {"sum": overtime.float_sum, "avg": overtime.float_mean, "stdvar": overtime.float_variance}[name]
    result = ENGINE.range(f"{name}_over_time(m[10m])", memory, 10_000, 900_000, 10_000)
    assert result.values[0].tolist() == [loop(values[max(end - 600, 0) : end]) for end in range(10, 901, 10)]


@pytest.mark.parametrize("outlier", [1e307, 4e307, 1.7e308])
def test_an_outlier_does_not_reach_later_windows(outlier):
    memory = MemoryStorage()
    memory.append([Sample((("__name__", "m"),), at * 1000, value) for at, value in enumerate([outlier, 0.0, 0.1])])
    assert ENGINE.range("sum_over_time(m[1s])", memory, 0, 2000, 1000).values.tolist() == [[outlier, 0.0, 0.1]]
