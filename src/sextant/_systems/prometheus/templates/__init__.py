"""Go's ``text/template`` with the functions of Prometheus, for labels and annotations of alerts and for consoles."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Final

from sextant._shared.foundation.instruments import Meter
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.templates.errors import CallError, TemplateError
from sextant._shared.promlib.templates.executor import Execution
from sextant._shared.promlib.templates.functions import NAMES, Sample, context_functions
from sextant._shared.promlib.templates.parser import parse
from sextant._shared.promlib.templates.printf import text_of
from sextant._shared.promlib.templates.syntax import Template
from sextant._systems.prometheus.promql.histograms.buckets import describe
from sextant._systems.prometheus.promql.syntax.errors import QueryError

__all__ = ["METER", "AlertData", "Sample", "TemplateContext", "TemplateError", "check_alert", "expand", "expand_alert"]

text_of.register(Histogram, describe)

METER: Final = Meter()
"""The process-wide self-metrics of alert templates."""
_EXPANSIONS: Final = METER.counter("prometheus_template_text_expansions_total", "Templates that were expanded.")
_FAILURES: Final = METER.counter("prometheus_template_text_expansion_failures_total", "Those that failed.")

_DEFINITIONS = (
    "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}{{$externalURL := .ExternalURL}}{{$value := .Value}}"
)


@dataclass(frozen=True, slots=True)
class AlertData:
    """The data available to an alert's templates."""

    Labels: Mapping[str, str]
    ExternalLabels: Mapping[str, str]
    ExternalURL: str
    Value: float | Histogram


@dataclass(frozen=True, slots=True)
class TemplateContext:
    """The context of template functions: the query function, the Unix time and the external URL."""

    query: Callable[[str], Sequence[Sample]]
    time: float
    external_url: str = ""


@lru_cache(maxsize=4096)
def _parsed(name: str, text: str) -> Template:
    return parse(name, text, NAMES)


def _query(where: TemplateContext, expression: str) -> Sequence[Sample]:
    try:
        return where.query(expression)
    except QueryError as error:
        raise CallError(str(error)) from error


def expand(name: str, text: str, data: object, where: TemplateContext) -> str:
    """Expand the Go template ``text`` with ``data`` as its dot.

    ``name`` identifies the template in errors. ``where`` supplies the query function, time and external URL for
    template functions.

    Raises:
        TemplateError: parsing or execution failed.

    """
    try:
        template = _parsed(name, text)
    except TemplateError as error:
        raise TemplateError(f"error parsing template {name}: {error}") from error
    functions = context_functions(partial(_query, where), where.time, where.external_url)
    try:
        return Execution(template, data, functions).run()
    except TemplateError as error:
        raise TemplateError(f"error executing template {name}: {error}") from error


def expand_alert(alert: str, text: str, data: AlertData, where: TemplateContext) -> str:
    """Expand the template ``text`` of a label or annotation of the alert named ``alert``.

    ``where`` supplies the query function, time and external URL for template functions. On failure, return the error
    text instead.
    """
    if "{{" not in text:
        return text
    _EXPANSIONS.inc()
    try:
        return expand(f"__alert_{alert}", _DEFINITIONS + text, data, where)
    except TemplateError as error:
        _FAILURES.inc()
        return f"<error expanding template: {error}>"


def check_alert(alert: str, text: str) -> None:
    """Check the syntax of the template ``text`` of a label or annotation of the alert named ``alert``.

    Raises:
        TemplateError: with Go's message.

    """
    _parsed(f"__alert_{alert}", _DEFINITIONS + text)
