"""Conversion of OTLP exemplars to Prometheus exemplars."""

import sys
from collections.abc import Iterable
from typing import Any

from sextant.compat import add_old_names
from sextant.compat._otlp_metrics.points import (
    NANOSECONDS,
    exemplar_labels,
    value_of,
)
from sextant.compat._otlp_metrics.values import texts
from sextant.prometheus.model.batch import Exemplar
from sextant.prometheus.model.labels import labels_of


def exemplars_of(messages: Iterable[Any]) -> list[Exemplar]:
    """Convert OTLP exemplars to Prometheus exemplars, keeping their order."""
    return [_exemplar(message) for message in messages]


def _exemplar(message: Any) -> Exemplar:
    labels = labels_of(exemplar_labels(message, texts(message.filtered_attributes)))
    return Exemplar(labels, value_of(message), message.time_unix_nano // NANOSECONDS)


def in_order(exemplars: Iterable[Exemplar]) -> tuple[Exemplar, ...]:
    return tuple(sorted(exemplars, key=lambda one: (one.time, one.value)))


add_old_names(sys.modules[__name__])  # the import hook leaves this package out
