"""Conversion of OTLP exemplars to Prometheus exemplars."""

from collections.abc import Iterable
from typing import Any, Final

from sextant.metrics.remote.otlp.values import texts
from sextant.prometheus.model.batch import Exemplar
from sextant.prometheus.model.labels import labels_of

MOST_CHARACTERS: Final = 128
"""Maximum total length of an exemplar's label names and values. Beyond it, only the trace labels are kept."""
NANOSECONDS: Final = 1_000_000
"""Nanoseconds per millisecond."""


def exemplars_of(messages: Iterable[Any]) -> list[Exemplar]:
    """Return exemplars in the order in which they came."""
    return [_exemplar(message) for message in messages]


def _exemplar(message: Any) -> Exemplar:
    trace = {"trace_id": message.trace_id.hex(), "span_id": message.span_id.hex()}
    trace = {name: value for name, value in trace.items() if value.strip("0")}
    labels = {**texts(message.filtered_attributes), **trace}
    if sum(len(name) + len(value) for name, value in labels.items()) > MOST_CHARACTERS:
        labels = trace
    value = message.as_int if message.WhichOneof("value") == "as_int" else message.as_double
    return Exemplar(labels_of(labels), float(value), message.time_unix_nano // NANOSECONDS)


def in_order(exemplars: Iterable[Exemplar]) -> tuple[Exemplar, ...]:
    return tuple(sorted(exemplars, key=lambda one: (one.time, one.value)))
