"""A user's function may be annotated with names that are imported only for type checkers."""

from typing import TYPE_CHECKING

import pytest

from sextant._shared.kube.client.controller.operator import _check_signature
from sextant._systems.collector.component import Signal
from sextant._systems.collector.pdata.items import Span
from sextant._systems.collector.processors.python.processor import check_parameter
from sextant._systems.prometheus.functions import vector_function

if TYPE_CHECKING:
    from decimal import Decimal


def two(span: Span, other: Decimal) -> Decimal:
    return other


def test_an_operators_handler():
    _check_signature(two)
    with pytest.raises(TypeError, match="must take three"):
        _check_signature(two, 3, "three")


def test_a_promql_function():
    assert vector_function(two) is not None


def test_a_processors_function():
    check_parameter(two, Signal.TRACES)
    with pytest.raises(TypeError, match="wants a Span"):
        check_parameter(two, Signal.LOGS)
