"""Aggregations, joins and label functions equal the plain interpreter while series come and go under one engine."""

import math
import random
from functools import partial

import numpy as np
import pytest

from sextant._shared.promlib.model.labels import labels_of, matches_all
from sextant._systems.prometheus.model.samples import STALE, SeriesGroup
from sextant._systems.prometheus.promql import EVERYTHING, Engine, QueryError, parse
from sextant._systems.prometheus.promql.evaluation import vector_matching
from sextant._systems.prometheus.promql.values import label_cache
from tests.unit.prometheus.promql.reference import DuplicateError, Reference

TIMES = range(0, 4000, 1000)
GROUPINGS = ["", "by (pod)", "by (Zone, node)", "without (pod)", "without ()"]
MATCHINGS = ["", "on ()", "on (pod)", "on (pod, node)", "ignoring (node)", "ignoring (Zone)"]


def random_samples(rng):
    samples = {}
    for _ in range(rng.choice([3, 8, 40])):
        names = {"__name__": "aab", "pod": "123456", "node": "xxy", "Zone": ["", "", "z"]}
        labels = labels_of({name: rng.choice(values) for name, values in names.items()})
        gaps, usual = rng.choice([0, 0.5, 0.8]), [1.0, 1.0, 0.0, *(rng.uniform(-9, 99) for _ in range(4))]
        values = [*usual * 4, math.nan, math.inf, -math.inf]
        samples[labels] = [(time, None if rng.random() < gaps else rng.choice(values)) for time in TIMES]
    return samples


class Stored:
    """The interpreter's samples as a storage. It keeps their order, as ties in ``topk`` depend on it."""

    def __init__(self, samples):
        self._samples = samples

    def select(self, matchers, _start, _end):
        labels = [labels for labels in self._samples if matches_all(matchers, labels)]
        values = [[STALE if value is None else value for _, value in self._samples[series]] for series in labels]
        return [SeriesGroup(labels, np.array(TIMES), np.array(values))] if labels else []


def aggregation(rng):
    ranked = [(op, f"{k},") for op in ("topk", "bottomk") for k in (1, 3, "time() - 1")]
    plain = [(op, "") for op in ("sum", "avg", "min", "max", "count")]
    op, parameter = rng.choice([*ranked, *plain, ("quantile", "time() / 4,"), ("count_values", '"node",')])
    return f"{op} {rng.choice(GROUPINGS)} ({parameter} a)"


def operand(rng):
    return rng.choice(["a", "a", "b", '{pod=~"1|2"}', "(a > 1)", "topk by (pod) (1, b)"])


def join(rng):
    op, matching = rng.choice(["-", "*", ">", "<= bool"]), rng.choice(MATCHINGS)
    groups = ["", "group_left ()", "group_left (Zone)", "group_right (Zone)"] if matching else [""]
    fill = rng.choice(["", "", "", "fill (2)", "fill_left (2)"])
    return f"{operand(rng)} {op} {matching} {rng.choice(groups)} {fill} {operand(rng)}"


def set_operation(rng):
    return f"{operand(rng)} {rng.choice(['and', 'or', 'unless'])} {rng.choice(MATCHINGS)} {operand(rng)}"


def relabeling(rng):
    target, replacement = rng.choice(["A", "__name__", "node", "pod", "z"]), rng.choice(["", "x", "p$1"])
    return f'label_replace({operand(rng)}, "{target}", "{replacement}", "pod", "([1-3])")'


def column_of(result, column):
    return {result.labels[row]: result.values[row, column] for row in result.present[:, column].nonzero()[0]}


@pytest.mark.slow
@pytest.mark.parametrize("form", [aggregation, join, set_operation, relabeling])
@pytest.mark.long(but_every=4)
def test_operators_equal_the_plain_interpreter(form, monkeypatch):
    for seed in range(150 if form in (aggregation, join) else 40):
        monkeypatch.setattr(vector_matching, "_SMALL_JOIN", -1000 if seed % 2 else 1000)  # in intervals, or at once
        rng, engine = random.Random(seed), Engine()
        samples, query = random_samples(rng), parse(form(rng), EVERYTHING)
        storage, expected = Stored(samples), []
        for time in TIMES:
            try:
                expected.append(Reference(samples).at(query, time))
            except DuplicateError as error:
                with pytest.raises(QueryError, match=str(error)):
                    engine.instant(query, storage, time)
            else:
                found = column_of(engine.instant(query, storage, time), 0)
                assert found == pytest.approx(expected[-1], rel=0, abs=0, nan_ok=True), (seed, str(query))
        if len(expected) < len(TIMES):
            with pytest.raises(QueryError):
                engine.range(query, storage, 0, TIMES[-1], TIMES.step)
            continue
        engine.range(query, storage, 0, TIMES[-1], TIMES.step)
        result = engine.range(query, storage, 0, TIMES[-1], TIMES.step)
        for column, wanted in enumerate(expected):
            assert column_of(result, column) == pytest.approx(wanted, rel=0, abs=0, nan_ok=True), (seed, str(query))


def test_churn_computes_only_new_series_and_leaves_nothing_behind():
    cache, computed, sizes = label_cache.LabelCache(), [], set()
    pods = [labels_of({"job": "a", "pod": str(number)}) for number in range(30)]

    @label_cache.per_series
    def without_job(series):
        computed.extend(series)
        return [labels[1:] for labels in series]

    for first in range(21):
        running = pods[first : first + 10]
        assert cache.run("query", partial(without_job, running)) == [labels[1:] for labels in running]
        sizes.add(cache.size)
    assert (computed, len(sizes)) == (pods, 1)


def test_queries_share_equal_label_work_while_the_cache_holds_it():
    cache, computed = label_cache.LabelCache(), []
    pods = [labels_of({"job": "a", "pod": str(number)}) for number in range(100)]
    same_ends = [*pods[:50], labels_of({"job": "a", "pod": "new"}), *pods[51:]]

    @label_cache.per_series
    def without_job(series):
        computed.append(series)
        return [labels[1:] for labels in series]

    for query, series in enumerate([pods, pods.copy(), same_ends]):
        assert cache.run(query, partial(without_job, series)) == [labels[1:] for labels in series]
    assert computed == [pods, same_ends]
    cache.expire()
    cache.expire()
    cache.run("later", partial(without_job, same_ends))
    assert computed == [pods, same_ends, same_ends]


def test_the_label_cache_is_bounded_and_expires(monkeypatch):
    monkeypatch.setattr(label_cache, "MAX_BYTES", 40_000)
    engine, pods = Engine(), [labels_of({"__name__": "a", "pod": str(number)}) for number in range(10)]
    storage = Stored({labels: [(time, 1.0) for time in TIMES] for labels in pods})
    engine.instant(f'label_replace(a, "long", "{"x" * 1000}", "", "")', storage, 0)
    assert engine.label_cache.size == 0
    for number in range(30):
        assert engine.instant(f"sum by (pod) (a) * {number}", storage, 0).values.tolist() == [[number]] * 10
    engine.label_cache.expire()
    assert 20_000 <= engine.label_cache.size <= 40_000
    engine.label_cache.expire()
    assert engine.label_cache.size == 0
