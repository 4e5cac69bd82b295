"""Each function has a signature and all of its implementations."""

import pytest

from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import EVERYTHING, Engine, Options
from sextant._systems.prometheus.promql.columns.histogram_windows import HISTOGRAM_FUNCTIONS
from sextant._systems.prometheus.promql.columns.overtime import COLUMN_FUNCTIONS
from sextant._systems.prometheus.promql.evaluation.dates import DATES
from sextant._systems.prometheus.promql.evaluation.evaluator import Evaluator
from sextant._systems.prometheus.promql.evaluation.instant import ELEMENTWISE, OF_HISTOGRAMS
from sextant._systems.prometheus.promql.evaluation.ranges import SAMPLE_FUNCTIONS
from sextant._systems.prometheus.promql.syntax.functions import FUNCTIONS, Function, ValueType
from tests.support.promql_cases import RANGE_FUNCTIONS

INSTANT_FUNCTIONS = {*ELEMENTWISE, *OF_HISTOGRAMS, *DATES, *Evaluator._CALLS}
REPLACED_BEFORE_EVALUATION = {"start", "end", "range", "step"}


@pytest.mark.parametrize(
    ("table", "place"),
    [
        (SAMPLE_FUNCTIONS, "FUNCTIONS in windows/overtime.py"),
        (COLUMN_FUNCTIONS, "COLUMN_FUNCTIONS in columns/overtime.py"),
    ],
)
def test_a_range_function_has_both_implementations(table, place):
    assert set(RANGE_FUNCTIONS) - table.keys() == set(), f"add these functions to {place}"


def test_an_instant_function_has_an_implementation():
    missing = FUNCTIONS.keys() - {*RANGE_FUNCTIONS, *INSTANT_FUNCTIONS, *REPLACED_BEFORE_EVALUATION}
    assert missing == set(), "add these functions to ELEMENTWISE in evaluation/instant.py, or to Evaluator._CALLS"


def test_an_implementation_has_a_signature():
    implemented = {*SAMPLE_FUNCTIONS, *COLUMN_FUNCTIONS, *HISTOGRAM_FUNCTIONS, *INSTANT_FUNCTIONS}
    assert implemented - FUNCTIONS.keys() == set(), "add these functions to FUNCTIONS in syntax/functions.py"


def test_a_new_range_function_takes_any_scalar(monkeypatch):
    signature = Function("new_over_time", (ValueType.MATRIX, ValueType.SCALAR), ValueType.VECTOR)
    monkeypatch.setitem(FUNCTIONS, "new_over_time", signature)
    monkeypatch.setitem(COLUMN_FUNCTIONS, "new_over_time", COLUMN_FUNCTIONS["last_over_time"])
    storage = MemoryStorage()
    storage.append([Sample((("__name__", "m"),), 1000, 7.0)])
    result = Engine(Options(), EVERYTHING).instant("new_over_time(m[1m], 5)", storage, 2000)
    assert result.values.tolist() == [[7.0]]
