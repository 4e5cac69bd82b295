"""The lists of conditions that components such as ``tail_sampling`` read."""

import logging

import pytest

from sextant._systems.collector.component import Signal
from sextant._systems.collector.ottl.conditions import read_conditions
from sextant._systems.collector.ottl.walk import span_events, spans
from sextant._systems.collector.processors.ottl_environment import TIMELESS
from sextant._tools.testkit.telemetry_data import payload


@pytest.mark.parametrize(("context", "walk"), [("span", spans), ("spanevent", span_events)])
def test_root_spans_are_told_from_others(context, walk):
    given = payload(
        Signal.TRACES, [{"events": [{"name": "x"}]}, {"parent_span_id": "01" * 8, "events": [{"name": "y"}]}]
    )
    conditions = read_conditions(context, ["IsRootSpan()"], TIMELESS, "propagate", logging.getLogger(__name__))
    assert [conditions.matches(item) for item in walk(given.message())] == [True, False]
