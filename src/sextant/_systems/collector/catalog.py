"""Lookup of component factories by type name, ignoring case and underscores."""

from collections.abc import Iterator
from typing import Final

from sextant._shared.foundation.registry import Registry
from sextant._systems.collector.component import (
    CONNECTOR,
    EXPORTER,
    EXTENSION,
    PROCESSOR,
    RECEIVER,
    ComponentID,
    TelemetryFactory,
)

SECTIONS: Final = {
    "receivers": RECEIVER,
    "processors": PROCESSOR,
    "exporters": EXPORTER,
    "connectors": CONNECTOR,
    "extensions": EXTENSION,
}
"""Maps each top-level configuration section to the kind of component that it declares."""

_ADVICE: Final = {
    EXPORTER: ". Vendors' own exporters are not built in: run the Collector that has it behind this one, "
    'and send to it with the exporter "otlp"',
    RECEIVER: ". To use a receiver that is not built in, run the Collector that has it in front of this one, "
    'and let it send to the receiver "otlp"',
}


class UnknownTypeError(ValueError):
    """A configuration names a component type that does not exist."""


class Catalog:
    """Looks up the factories of receivers, processors, exporters, connectors and extensions in a registry."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._folded = {(kind, _fold(type_)): type_ for kind in SECTIONS.values() for type_ in registry.types(kind)}

    def find(self, kind: str, id_: ComponentID) -> TelemetryFactory:
        """Return the factory for the component type in ``id_``, accepting aliases of the type name.

        Raises:
            UnknownTypeError: no component of this ``kind`` has that type; the message lists the valid types.

        """
        type_ = self._folded.get((kind, _fold(id_.type)))
        if type_ is not None:
            return self._get(kind, type_)
        # the likeliest first, since each that is looked at is loaded
        for type_ in sorted(self._registry.types(kind), key=lambda known: not id_.type.startswith(known)):
            factory = self._get(kind, type_)
            if id_.type in factory.aliases:
                return factory
        if id_.type == "logging" and kind == EXPORTER:
            raise UnknownTypeError("the logging exporter has been deprecated, use the debug exporter instead")
        advice = _ADVICE.get(kind, "")
        known = " ".join(self._registry.types(kind))
        raise UnknownTypeError(f'unknown type: "{id_.type}" for id: "{id_}" (valid values: [{known}])' + advice)

    def all(self, kind: str) -> Iterator[TelemetryFactory]:
        """Yield every factory of a kind, by name; this loads their modules."""
        return (self._get(kind, type_) for type_ in self._registry.types(kind))

    def _get(self, kind: str, type_: str) -> TelemetryFactory:
        factory = self._registry.get(kind, type_)
        if not isinstance(factory, TelemetryFactory):
            raise UnknownTypeError(f"{kind} {type_!r} was not made by a function of sextant.telemetry")
        return factory


def _fold(type_: str) -> str:
    """Normalize a type name, so that ``otlp_http`` equals ``otlphttp``."""
    return type_.replace("_", "").lower()
