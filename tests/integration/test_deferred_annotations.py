"""A user's function may be annotated with names that are imported only for type checkers."""

from typing import TYPE_CHECKING

import pytest

from sextant.client.controller.operator import _check_signature
from sextant.metrics.functions import vector_function
from sextant.telemetry.component import Signal
from sextant.telemetry.pdata.items import Span
from sextant.telemetry.processors.python.processor import check_parameter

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
