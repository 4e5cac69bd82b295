"""``why`` takes the variables of Docker's containers from their records, and judges none that it cannot read."""

import pytest

from sextant._diagnosis.apps import apps
from sextant._diagnosis.container_variables import reveal
from sextant.api._containers import CONTAINER_LABEL, HIDDEN_VALUE, SCHEDULER
from tests.unit.diagnosis.test_diagnosis_rules import app, snapshot


@pytest.mark.parametrize(
    ("value", "records", "expected"),
    [
        (HIDDEN_VALUE, {"abc": {"HOST": "db"}}, {"HOST": "db"}),
        (HIDDEN_VALUE, {"other": {"HOST": "db"}}, {}),
        ("of-an-earlier-release", {}, {"HOST": "of-an-earlier-release"}),
    ],
)
def test_a_value_is_known_or_counts_as_hidden(value, records, expected):
    objects = app(env=[{"name": "HOST", "value": value}])
    pod = objects[1]
    pod["spec"]["schedulerName"] = SCHEDULER
    pod["metadata"]["labels"][CONTAINER_LABEL] = "abc"
    reveal([pod], records)
    (found,) = apps(snapshot(objects))
    assert (found.variables, found.has_hidden_variables) == (expected, not expected)
