"""The engine gives what a plain interpreter gives, on any samples and many expressions."""

import importlib.util
import math
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

from sextant._shared.promlib.model.labels import labels_of
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import Engine, QueryError

pytestmark = pytest.mark.slow

spec = importlib.util.spec_from_file_location("promql_reference", Path(__file__).with_name("reference.py"))
reference = importlib.util.module_from_spec(spec)
sys.modules[spec.name] = reference
spec.loader.exec_module(reference)

LENGTH = 40
"""Samples of a series, one every 15 seconds at most."""
SERIES = [
    labels_of({"__name__": name, "job": job, "pod": pod})
    for name in ("a_total", "b_total")
    for job in ("x", "y")
    for pod in ("1", "2")
]
values = st.one_of(
    st.integers(-5, 50).map(float), st.floats(-1e6, 1e6, allow_nan=False).map(lambda value: round(value, 3))
)
samples = st.lists(st.one_of(st.none(), st.just("stale"), values, values, values), min_size=0, max_size=LENGTH)
RANGE = "{function}({selector}[{range}] {offset})"
FUNCTIONS = [
    "rate",
    "increase",
    "delta",
    "irate",
    "idelta",
    "sum_over_time",
    "avg_over_time",
    "min_over_time",
    "max_over_time",
    "count_over_time",
    "last_over_time",
    "first_over_time",
    "present_over_time",
    "stdvar_over_time",
    "changes",
    "resets",
    "deriv",
]
selectors = st.sampled_from(["a_total", "b_total", '{job="x"}', 'a_total{pod!="1"}', '{__name__=~"a.*",job="y"}'])
offsets = st.sampled_from(["", "", "offset 1m", "offset -30s", "@ 300"])


@st.composite
def expressions(draw, depth=2):
    kind = draw(st.sampled_from(["selector", "range", "range", "aggregation", "binary", "scalar", "subquery", "set"]))
    selector = f"{draw(selectors)} {draw(offsets)}"
    if kind == "selector" or depth == 0:
        return selector
    function = draw(st.sampled_from(FUNCTIONS))
    if kind == "range":
        length = draw(st.sampled_from(["45s", "1m", "2m", "5m"]))
        return f"{function}({draw(selectors)}[{length}] {draw(offsets)})"
    inner = draw(expressions(depth=depth - 1))
    if kind == "aggregation":
        operator = draw(st.sampled_from(["sum", "avg", "min", "max", "count", "stddev"]))
        return f"{operator} {draw(st.sampled_from(['', 'by (job)', 'without (pod)']))} ({inner})"
    if kind == "scalar":
        return f"({inner}) {draw(st.sampled_from(['+', '*', '/', '>', '== bool']))} {draw(st.integers(-3, 9))}"
    if kind == "subquery":
        return f"{function}(({inner})[3m:{draw(st.sampled_from(['20s', '1m']))}])"
    other = draw(expressions(depth=depth - 1))
    if kind == "set":
        return f"({inner}) {draw(st.sampled_from(['and', 'or', 'unless']))} on (job, pod) ({other})"
    group = draw(st.sampled_from(["", "on (job, pod)", "ignoring (job)", "on (job) group_left ()"]))
    return f"({inner}) {draw(st.sampled_from(['+', '-', '*', '/']))} {group} ({other})"


def stored(columns):
    storage, plain = MemoryStorage(), reference.Reference()
    for labels, column in zip(SERIES, columns, strict=False):
        rows = [(place * 15_000, value) for place, value in enumerate(column) if value is not None]
        plain.samples[labels] = [(time, None if value == "stale" else value) for time, value in rows]
        storage.append([Sample(labels, time, STALE if value == "stale" else value) for time, value in rows])
    return storage, plain


def is_close(left, right):
    return math.isclose(left, right, rel_tol=1e-9, abs_tol=1e-6) or (math.isnan(left) and math.isnan(right))


@seed(20261218)
@settings(max_examples=250, deadline=None, database=None, suppress_health_check=list(HealthCheck))
@given(st.lists(samples, min_size=2, max_size=8), expressions())
def test_the_engine_equals_the_plain_interpreter(columns, query):
    storage, plain = stored(columns)
    times = range(0, 600_001, 60_000)
    try:
        expected = [plain.at(query, time) for time in times]
    except reference.DuplicateError:
        with pytest.raises(QueryError):
            Engine().range(query, storage, 0, 600_000, 60_000)
        return
    result = Engine().range(query, storage, 0, 600_000, 60_000)
    for column, wanted in enumerate(expected):
        found = {
            labels: result.values[row, column]
            for row, labels in enumerate(result.labels)
            if result.present[row, column]
        }
        assert found.keys() == wanted.keys(), (query, column)
        for labels, value in wanted.items():
            assert is_close(found[labels], value), (query, column, labels, found[labels], value)
