"""Read-only views of the running collector, for extensions such as zPages and health checks."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from sextant._shared.foundation.component import Status


@dataclass(frozen=True, slots=True)
class PipelineView:
    """One pipeline with the ids of its components."""

    name: str
    mutates: bool
    receivers: tuple[str, ...]
    processors: tuple[str, ...]
    exporters: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Overview:
    """A snapshot of the collector's pipelines and components."""

    name: str = "otelcol"
    version: str = ""
    started: float = 0.0
    pipelines: tuple[PipelineView, ...] = ()
    extensions: tuple[str, ...] = ()
    gates: Mapping[str, bool] = field(default_factory=dict)
    statuses: Mapping[tuple[str, str], tuple[Status, str, float]] = field(default_factory=dict)
    """Status, reason and time of the last change, by component kind and ID."""
