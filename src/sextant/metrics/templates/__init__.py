"""Go's ``text/template`` with the functions of Prometheus, for labels and annotations of alerts and for consoles."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache

from sextant.metrics.templates.errors import TemplateError
from sextant.metrics.templates.executor import Execution
from sextant.metrics.templates.functions import NAMES, Sample, context_functions
from sextant.metrics.templates.parser import parse
from sextant.metrics.templates.syntax import Template
from sextant.prometheus.model.histogram import Histogram

__all__ = ["AlertData", "Sample", "TemplateContext", "TemplateError", "check_alert", "expand", "expand_alert"]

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


def expand(name: str, text: str, data: object, where: TemplateContext) -> str:
    """Expand a template with ``data``.

    Raises:
        TemplateError: parsing or execution failed.

    """
    try:
        template = _parsed(name, text)
    except TemplateError as error:
        raise TemplateError(f"error parsing template {name}: {error}") from error
    try:
        return Execution(template, data, context_functions(where.query, where.time, where.external_url)).run()
    except TemplateError as error:
        raise TemplateError(f"error executing template {name}: {error}") from error


def expand_alert(alert: str, text: str, data: AlertData, where: TemplateContext) -> str:
    """Expand an alert's label or annotation. On failure, return the error text instead."""
    if "{{" not in text:
        return text
    try:
        return expand(f"__alert_{alert}", _DEFINITIONS + text, data, where)
    except TemplateError as error:
        return f"<error expanding template: {error}>"


def check_alert(alert: str, text: str) -> None:
    """Check that an alert template parses.

    Raises:
        TemplateError: with Go's message.

    """
    _parsed(f"__alert_{alert}", _DEFINITIONS + text)
