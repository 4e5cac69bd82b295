"""PromQL functions written in Python."""

from sextant._systems.prometheus.functions import KIND, UserFunction, range_function, vector_function

__all__ = ["KIND", "UserFunction", "range_function", "vector_function"]
