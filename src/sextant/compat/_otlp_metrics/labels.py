"""Builds a data point's labels from its attributes, its resource and its scope."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from sextant.compat._otlp_metrics.values import text_of, texts
from sextant.metrics.config.sections import Otlp
from sextant.prometheus.model.labels import NAME, Labels, labels_of
from sextant.prometheus.otlptranslator.names import Translation
from sextant.prometheus.otlptranslator.resources import (
    SERVICE_INSTANCE,
    SERVICE_NAME,
    SERVICE_NAMESPACE,
    identifying_labels,
)

IDENTITY: Final = (SERVICE_NAMESPACE, SERVICE_NAME, SERVICE_INSTANCE)


@dataclass(slots=True)
class Resource:
    """The labels shared by all data points of a resource."""

    attributes: Mapping[str, str]
    identity: Mapping[str, str]
    """The ``job`` and ``instance`` labels that identify the resource."""
    promoted: Mapping[str, str] = field(default_factory=dict)


class LabelMaker:
    """Translates the OTLP attributes of one request into Prometheus labels."""

    def __init__(self, settings: Otlp) -> None:
        strategy = settings.translation_strategy or "UnderscoreEscapingWithSuffixes"
        self.names = Translation(
            escapes=strategy.startswith("Underscore"),
            adds_suffixes=strategy.endswith("WithSuffixes"),
            adds_key=settings.label_name_underscore_sanitization,
            keeps_underscores=settings.label_name_preserve_multiple_underscores,
        )
        self.collisions: dict[str, str] = {}
        """Label names that several attributes translate to, each with an explanation."""
        self._settings = settings
        self._known: dict[str, str] = {}

    def name(self, attribute: str) -> str:
        """Translate an attribute name to a label name.

        Raises:
            TranslationError: the result is empty or invalid.

        """
        found = self._known.get(attribute)
        if found is None:
            found = self._known[attribute] = self.names.label(attribute)
        return found

    def resource(self, message: Any) -> Resource:
        attributes = texts(message.attributes)
        settings = self._settings
        if settings.promote_all_resource_attributes:
            wanted = [key for key in attributes if key not in settings.ignore_resource_attributes]
        else:
            wanted = [key for key in attributes if key in settings.promote_resource_attributes]
        promoted = {self.name(key): attributes[key] for key in wanted}
        return Resource(attributes, {"job": "", "instance": ""} | identifying_labels(attributes), promoted)

    def scope(self, message: Any, schema_url: str) -> Mapping[str, str]:
        if not self._settings.promote_scope_metadata or not message.name:
            return {}
        attributes = {
            self.name(f"otel_scope_{attribute.key}"): text_of(attribute.value) for attribute in message.attributes
        }
        return {
            **attributes,
            "otel_scope_name": message.name,
            "otel_scope_version": message.version,
            "otel_scope_schema_url": schema_url,
        }

    def point(self, attributes: Iterable[Any], resource: Resource, scope: Mapping[str, str]) -> dict[str, str]:
        """Return the labels of an OTLP data point, without ``__name__``."""
        labels = self._translated(texts(attributes))
        for name, value in resource.promoted.items():
            if not labels.get(name):
                labels[name] = value
        labels.update((name, value) for name, value in resource.identity.items() if value)
        labels.update(scope)
        return labels

    def target_info(self, resource: Resource) -> Labels | None:
        """Return the labels of a resource's ``target_info`` series, or None if it has only identifying attributes."""
        if not resource.attributes.keys() - set(IDENTITY):
            return None
        is_kept = self._settings.keep_identifying_resource_attributes
        told = {key: value for key, value in resource.attributes.items() if is_kept or key not in IDENTITY}
        labels = self._translated(told)
        labels.update((name, value) for name, value in resource.identity.items() if value)
        return labels_of({**labels, NAME: "target_info"}) if any(map(labels.get, resource.identity)) else None

    def _translated(self, attributes: Mapping[str, str]) -> dict[str, str]:
        """Translate OTLP attributes to labels. If several translate to the same label name, their values are joined."""
        if not self.names.escapes:
            return {name: value for name, value in attributes.items() if name != NAME}
        labels: dict[str, str] = {}
        for attribute, value in attributes.items():
            if attribute == NAME:
                continue
            name = self.name(attribute)
            if labels.get(name):
                self.collisions.setdefault(
                    name,
                    f'attribute "{attribute}" collides with another one as label "{name}", values are joined by ";"',
                )
                value = f"{labels[name]};{value}"  # noqa: PLW2901 - both are told
            labels[name] = value
        return labels
