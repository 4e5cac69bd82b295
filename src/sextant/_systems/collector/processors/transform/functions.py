"""The extra OTTL functions available in the ``transform`` processor."""

from typing import Final

from sextant._systems.collector.ottl.functions import standard
from sextant._systems.collector.ottl.signature import Functions
from sextant._systems.collector.processors.transform.aggregation import AGGREGATION
from sextant._systems.collector.processors.transform.histograms import HISTOGRAMS
from sextant._systems.collector.processors.transform.log_formats import LOG_FORMATS
from sextant._systems.collector.processors.transform.metric_functions import DATA_POINTS, METRICS
from sextant._systems.collector.processors.transform.span_names import PLANNED_SPAN_NAMES, SPAN_NAMES
from sextant._systems.collector.wireplan.compiler import PlannedFunction

_FOR_BOTH_ENGINES: Final = frozenset({*METRICS, *HISTOGRAMS, *AGGREGATION, *DATA_POINTS} - {"copy_metric"})
"""The functions that reach their metric through ``datapoints.ottl``. A plain copy is left to protobuf."""


def functions_for(context: str) -> Functions:
    """Return the standard and transform-specific OTTL functions of a context."""
    own: dict[str, Functions] = {
        "metric": {**METRICS, **HISTOGRAMS, **AGGREGATION},
        "datapoint": DATA_POINTS,
        "log": LOG_FORMATS,
        "span": SPAN_NAMES,
    }
    return {**standard.functions_for(context), **own.get(context, {})}


def _may_change_point_count(statement: str) -> bool:
    return any(name in statement for name in _FOR_BOTH_ENGINES)


def planned_functions_for(context: str) -> Functions:
    """Return the functions of a context for a wire plan."""
    functions = functions_for(context)
    for name in _FOR_BOTH_ENGINES.intersection(functions):
        functions[name] = PlannedFunction(name, functions[name].parameters, functions[name].build, is_pure=False)
    return {**functions, **(PLANNED_SPAN_NAMES if context == "span" else {})}
