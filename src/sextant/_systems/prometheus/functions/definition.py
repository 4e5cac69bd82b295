"""The decorators that turn a Python function into a user-defined PromQL function, and the code that calls it."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from sextant._shared.foundation.registry import Factory, Registry
from sextant._systems.prometheus.promql import ParseError, QueryError, parse
from sextant._systems.prometheus.promql.evaluation.custom import RangeInput, VectorInput
from sextant._systems.prometheus.promql.syntax.functions import AGGREGATORS, FUNCTIONS, Function, ValueType
from sextant._systems.prometheus.promql.syntax.parser import ParserOptions
from sextant._systems.prometheus.promql.values.frames import Floats

KIND: Final = "promql_function"


@dataclass(frozen=True, slots=True)
class UserFunction:
    """A user-defined PromQL function: the Python function and its PromQL signature."""

    signature: Function
    function: Callable[..., Any]

    @property
    def factory(self) -> Factory[None, UserFunction]:
        """The factory for the entry point ``promql_function/NAME``, which may also name the function itself."""
        return Factory(KIND, self.signature.name, lambda: None, lambda _config, _dependencies: self)

    def in_process(self) -> Function:
        """Return the function's definition for the PromQL parser.

        It runs in the query's thread, not in a worker process.
        """
        return replace(self.signature, body=lambda given, _check: self.evaluate(given))

    def evaluate(self, given: RangeInput | VectorInput) -> Floats:
        """Call the Python function on a query's input, and return a matrix of series by steps.

        Missing results are NaN.

        Raises:
            QueryError: the function raised an exception or returned an invalid result.

        """
        try:
            return self._over_windows(given) if isinstance(given, RangeInput) else self._over_steps(given)
        except Exception as error:
            raise QueryError(f"function {self.signature.name}: {type(error).__name__}: {error}") from error

    def _over_windows(self, given: RangeInput) -> Floats:
        found = np.full((len(given.series), len(given.ends)), np.nan)
        for row, (times, values) in enumerate(given.series):
            starts, ends = np.searchsorted(times, [given.ends - given.length, given.ends], side="right")
            for step in np.flatnonzero(ends > starts):
                window, scalars = slice(starts[step], ends[step]), (scalar[step] for scalar in given.scalars)
                found[row, step] = self.function(times[window] / 1000, values[window].copy(), *scalars)
        return found

    def _over_steps(self, given: VectorInput) -> Floats:
        labels = [dict(labels) for labels in given.labels]
        found = np.asarray(self.function(labels, given.values, *given.scalars), dtype=np.float64)
        if found.shape != given.values.shape:
            raise ValueError(f"got an array of shape {found.shape}, want {given.values.shape}")
        return found


def installed_functions(registry: Registry) -> list[UserFunction]:
    """Return the functions that other packages have added to ``registry``."""
    factories = [registry.get(KIND, name) for name in registry.types(KIND)]
    return [factory.create(factory.default_config(), {}) for factory in factories]


def range_function(function: Callable[..., float | None]) -> UserFunction:
    """Decorator that turns a Python function into a PromQL function of a range vector.

    The query ``f(metric[5m], ...)`` calls ``f(times, values, *scalars)`` once for each window of each series.
    """
    return _defined(function, ValueType.MATRIX)


def vector_function(function: Callable[..., Floats]) -> UserFunction:
    """Decorator that turns a Python function into a PromQL function of an instant vector.

    The query ``f(metric, ...)`` calls ``f(labels, values, *scalars)`` once, with a matrix of series by steps.
    """
    return _defined(function, ValueType.VECTOR)


def _defined(function: Callable[..., Any], first: ValueType) -> UserFunction:
    name = function.__name__
    scalars = len(inspect.signature(function, annotation_format=Format.FORWARDREF).parameters) - 2
    if name in FUNCTIONS or name.lower() in AGGREGATORS:
        raise ValueError(f"{name} is built into PromQL: choose another name")
    try:
        parse(f"{name}()", ParserOptions(functions=(Function(name, (), ValueType.VECTOR),)))
    except ParseError as error:
        raise ValueError(f"{name} cannot be the name of a PromQL function") from error
    if scalars < 0:
        raise ValueError(f"{name} must take at least two arguments")
    return UserFunction(Function(name, (first, *[ValueType.SCALAR] * scalars), ValueType.VECTOR), function)
