"""The signatures of PromQL's functions."""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final

type Body = Callable[[Any, Callable[[], None]], Any]
"""The implementation of a user-defined PromQL function.

It takes a ``VectorInput`` or ``RangeInput``, and a callback that raises if the query must stop.
"""


class ValueType(StrEnum):
    """The type of an expression. The values are those of the HTTP API."""

    NONE = "none"
    VECTOR = "vector"
    SCALAR = "scalar"
    MATRIX = "matrix"
    STRING = "string"

    @property
    def documented(self) -> str:
        """The type's name in the PromQL documentation and in error messages, such as ``instant vector``."""
        return {ValueType.VECTOR: "instant vector", ValueType.MATRIX: "range vector"}.get(self, str(self))


@dataclass(frozen=True, slots=True)
class Function:
    """A function signature. ``variadic`` is the number of optional arguments of the last type; -1 means unlimited."""

    name: str
    arguments: tuple[ValueType, ...]
    returns: ValueType
    variadic: int = 0
    is_experimental: bool = False
    body: Body | None = field(default=None, compare=False)


_TYPES: Final = {"v": ValueType.VECTOR, "s": ValueType.SCALAR, "m": ValueType.MATRIX, "t": ValueType.STRING}


def _functions(signature: str, names: str, *, variadic: int = 0, experimental: bool = False) -> list[Function]:
    """Build function definitions that share a signature.

    For example, ``sv>v`` takes a scalar and a vector, and returns a vector.
    """
    arguments, _, returns = signature.partition(">")
    types = tuple(_TYPES[letter] for letter in arguments)
    return [Function(name, types, _TYPES[returns], variadic, experimental) for name in names.split()]


FUNCTIONS: Final = {
    function.name: function
    for function in (
        *_functions("v>v", "abs absent acos acosh asin asinh atan atanh ceil cos cosh deg exp floor ln log10 log2"),
        *_functions("v>v", "rad sgn sin sinh sort sort_desc sqrt tan tanh timestamp"),
        *_functions("v>v", "histogram_avg histogram_count histogram_sum histogram_stddev histogram_stdvar"),
        *_functions("v>v", "days_in_month day_of_month day_of_week day_of_year hour minute month year", variadic=1),
        *_functions("v>v", "start_timestamp", experimental=True),
        *_functions("m>v", "absent_over_time avg_over_time changes count_over_time delta deriv first_over_time idelta"),
        *_functions("m>v", "increase irate last_over_time max_over_time min_over_time present_over_time rate resets"),
        *_functions("m>v", "stddev_over_time stdvar_over_time sum_over_time"),
        *_functions("m>v", "mad_over_time ts_of_first_over_time ts_of_last_over_time", experimental=True),
        *_functions("m>v", "ts_of_max_over_time ts_of_min_over_time", experimental=True),
        *_functions("vss>v", "clamp"),
        *_functions("vs>v", "clamp_max clamp_min"),
        *_functions("vs>v", "round", variadic=1),
        *_functions("sv>v", "histogram_quantile"),
        *_functions("ssv>v", "histogram_fraction"),
        *_functions("vtss>v", "histogram_quantiles", variadic=9, experimental=True),
        *_functions("mss>v", "double_exponential_smoothing", experimental=True),
        *_functions("ms>v", "integral", variadic=1, experimental=True),
        *_functions("ms>v", "predict_linear"),
        *_functions("sm>v", "quantile_over_time"),
        *_functions("vv>v", "info", variadic=1, experimental=True),
        *_functions("vtttt>v", "label_replace"),
        *_functions("vttt>v", "label_join", variadic=-1),
        *_functions("vt>v", "sort_by_label sort_by_label_desc", variadic=-1, experimental=True),
        *_functions("s>v", "vector"),
        *_functions("v>s", "scalar"),
        *_functions(">s", "pi time"),
        *_functions(">s", "end range start step", experimental=True),
        *_functions("ss>s", "max_of min_of", experimental=True),
    )
}
AGGREGATORS: Final = frozenset(
    [
        "avg",
        "bottomk",
        "count",
        "count_values",
        "group",
        "max",
        "min",
        "quantile",
        "stddev",
        "stdvar",
        "sum",
        "topk",
        "limitk",
        "limit_ratio",
    ]
)
AGGREGATORS_WITH_PARAMETER: Final = frozenset(["topk", "bottomk", "count_values", "quantile", "limitk", "limit_ratio"])
EXPERIMENTAL_AGGREGATORS: Final = frozenset(("limitk", "limit_ratio"))
