"""The extra OTTL functions available in the ``transform`` processor."""

from sextant.telemetry.ottl.functions import standard
from sextant.telemetry.ottl.signature import Functions
from sextant.telemetry.processors.transform.aggregation import AGGREGATION
from sextant.telemetry.processors.transform.histograms import HISTOGRAMS
from sextant.telemetry.processors.transform.log_formats import LOG_FORMATS
from sextant.telemetry.processors.transform.metric_functions import DATA_POINTS, METRICS
from sextant.telemetry.processors.transform.span_names import PLANNED_SPAN_NAMES, SPAN_NAMES


def functions_for(context: str) -> Functions:
    """Return the standard and transform-specific OTTL functions of a context."""
    own: dict[str, Functions] = {
        "metric": {**METRICS, **HISTOGRAMS, **AGGREGATION},
        "datapoint": DATA_POINTS,
        "log": LOG_FORMATS,
        "span": SPAN_NAMES,
    }
    return {**standard.functions_for(context), **own.get(context, {})}


def planned_functions_for(context: str) -> Functions:
    """Return the functions of a context for a wire plan."""
    return {**functions_for(context), **(PLANNED_SPAN_NAMES if context == "span" else {})}
