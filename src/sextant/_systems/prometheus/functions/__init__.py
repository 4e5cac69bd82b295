"""PromQL functions written in Python. A server runs them in a worker process, a ``Database`` in the caller's own."""

from sextant._systems.prometheus.functions.definition import KIND, UserFunction, range_function, vector_function

__all__ = ["KIND", "UserFunction", "range_function", "vector_function"]
