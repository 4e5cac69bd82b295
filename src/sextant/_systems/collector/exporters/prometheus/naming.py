"""Prometheus metric names and labels for OpenTelemetry metrics."""

import fnmatch
import re
from collections.abc import Mapping
from typing import Literal

import msgspec

from sextant._shared.promlib.otlp.rules import Scope
from sextant._shared.promlib.otlptranslator.names import MetricKind, Translation
from sextant._shared.promlib.otlptranslator.resources import (
    IDENTIFYING,
)
from sextant._systems.collector.component import Config

Strategy = Literal[
    "",
    "UnderscoreEscapingWithSuffixes",
    "UnderscoreEscapingWithoutSuffixes",
    "NoUTF8EscapingWithSuffixes",
    "NoTranslation",
]


class DuplicateLabelError(ValueError):
    """Two attributes translate to the same Prometheus label name."""


class ResourceLabels(Config, frozen=True):
    """Which resource attributes become series labels. ``included`` and ``excluded`` take ``*`` and ``?``."""

    enabled: bool = False
    exclude_service_attributes: bool = False
    included: list[str] = msgspec.field(default_factory=list)
    excluded: list[str] = msgspec.field(default_factory=list)

    @property
    def is_empty(self) -> bool:
        return not (self.enabled or self.exclude_service_attributes or self.included or self.excluded)

    def chosen(self, attributes: Mapping[str, str]) -> dict[str, str]:
        """Return those of a resource's attributes that are configured to become series labels."""
        if not (self.enabled or self.included or self.excluded):
            return {}
        return {
            name: value
            for name, value in attributes.items()
            if not (self.exclude_service_attributes and name in IDENTIFYING)
            and (not self.included or _matches(name, self.included))
            and not _matches(name, self.excluded)
        }


def _matches(name: str, patterns: list[str]) -> bool:
    return any(re.match(fnmatch.translate(pattern), name) for pattern in patterns)


def chosen_labels(conversion: ResourceLabels, constant: ResourceLabels) -> ResourceLabels:
    """Return the setting in effect for turning resource attributes into labels.

    ``constant`` is ``resource_constant_labels``, and ``conversion`` the deprecated
    ``resource_to_telemetry_conversion``.

    Raises:
        ValueError: both are set, or ``constant`` uses keys that only ``conversion`` supports.

    """
    if constant.enabled or constant.exclude_service_attributes:
        raise ValueError(
            "enabled and exclude_service_attributes are not supported under resource_constant_labels;"
            " use included and excluded instead"
        )
    if not conversion.is_empty and not constant.is_empty:
        raise ValueError(
            "cannot configure both resource_to_telemetry_conversion and resource_constant_labels;"
            " resource_to_telemetry_conversion is deprecated"
        )
    return conversion if constant.is_empty else constant


class Names:
    """Translates metric and label names according to one translation strategy."""

    def __init__(self, strategy: Strategy, namespace: str = "") -> None:
        escapes = strategy not in ("NoUTF8EscapingWithSuffixes", "NoTranslation")
        adds_suffixes = strategy not in ("UnderscoreEscapingWithoutSuffixes", "NoTranslation")
        self._translation = Translation(escapes=escapes, adds_suffixes=adds_suffixes, adds_key=False)
        self._namespace = namespace
        self._prefix = re.sub(r"^(?=\d)|[^a-zA-Z0-9:]", "_", namespace)
        self.target_info = f"{self.label(namespace)}_target_info" if namespace else "target_info"

    def family(self, name: str, unit: str, kind: MetricKind) -> str:
        """Translate an OTLP metric's name to its Prometheus name.

        Raises:
            TranslationError: nothing valid is left of it.

        """
        if self._namespace and self._translation.escapes and self._translation.adds_suffixes:
            # the namespace's words are not taken for a unit or a type, and its underscores stay
            own = self._translation.metric(name, unit, kind).removeprefix("_")
            return f"{self._prefix}_{own}"
        name = f"{self._namespace}_{name}" if self._namespace else name
        return self._translation.metric(name, unit, kind)

    def label(self, name: str) -> str:
        """Translate an attribute name to a Prometheus label name.

        Raises:
            TranslationError: nothing valid is left of the name.

        """
        return self._translation.label(name)

    def labels(self, attributes: Mapping[str, str]) -> dict[str, str]:
        """Translate attributes to Prometheus labels. Values whose names collide are joined by a semicolon.

        Raises:
            TranslationError: nothing valid is left of an attribute's name.

        """
        labels: dict[str, str] = {}
        for key, value in sorted(attributes.items()):
            name = self.label(key)
            labels[name] = f"{labels[name]};{value}" if name in labels else value
        return labels

    def of_scope(self, scope: Scope) -> dict[str, str]:
        """Return the ``otel_scope_*`` labels of an instrumentation scope."""
        labels = {self.label(f"otel_scope_{key}"): value for key, value in scope.attributes.items()}
        return labels | scope.labels()
