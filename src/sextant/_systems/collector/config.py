"""The collector configuration: components by ID, and the ``service`` section that connects them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any, Final, Literal

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.path_access import Content, OutputFile, ReadPath
from sextant._systems.collector.catalog import SECTIONS, Catalog, UnknownTypeError
from sextant._systems.collector.component import ComponentID, Config, Duration, TelemetryFactory
from sextant._systems.collector.confmap.decoding import DecodingError, InvalidError, decode, encode
from sextant._systems.collector.confmap.documents import Expanded
from sextant._systems.collector.pdata.signal import Signal


class CollectorConfigError(SextantError):
    """The collector configuration is invalid. The message follows otelcol's."""


class _ExporterFiles(Config, frozen=True):
    """The files in an exporter of internal telemetry, whose settings ``self_telemetry.declarative`` reads."""

    certificate: ReadPath[str] = ""
    client_certificate: ReadPath[str] = ""
    client_key: ReadPath[str] = ""


class LogProcessing(Config, frozen=True):
    """Export settings for the collector's own logs. Times are in milliseconds."""

    exporter: Annotated[dict[str, Any], Content(dict[str, _ExporterFiles])] = msgspec.field(default_factory=dict)
    schedule_delay: int = 1000
    export_timeout: int = 30000
    max_queue_size: int = 2048
    max_export_batch_size: int = 512

    def __post_init__(self) -> None:
        for name in ("schedule_delay", "export_timeout", "max_queue_size", "max_export_batch_size"):
            if getattr(self, name) <= 0:
                raise ValueError(f"'{name}' must be positive")


class LogProcessor(Config, frozen=True):
    """A processor for the collector's own logs. Both kinds export in batches."""

    batch: LogProcessing | None = None
    simple: LogProcessing | None = None


class LogSampling(Config, frozen=True):
    """Of the entries with one level and message in a ``tick``, the ``initial`` ones are written, then every nth."""

    enabled: bool = True
    tick: Duration = Duration(10)
    initial: int = 10
    thereafter: int = 100


class LogsConfig(Config, frozen=True):
    """How the collector writes its own log."""

    level: str = "INFO"
    development: bool = False
    encoding: Literal["console", "json"] = "console"
    disable_caller: bool = False
    disable_stacktrace: bool = False
    sampling: LogSampling | None = LogSampling()
    output_paths: OutputFile[list[str]] = msgspec.field(default_factory=lambda: ["stderr"])
    error_output_paths: OutputFile[list[str]] = msgspec.field(default_factory=lambda: ["stderr"])
    initial_fields: dict[str, Any] = msgspec.field(default_factory=dict)
    processors: list[LogProcessor] = msgspec.field(default_factory=list)
    disable_zap_resource: bool = False

    def __post_init__(self) -> None:
        levels = ["debug", "info", "warn", "warning", "error", "dpanic", "panic", "fatal"]
        if self.level.lower() not in levels:
            raise ValueError(f'unrecognized level: "{self.level}" (valid values: {levels})')

    @property
    def python_level(self) -> str:
        """The ``level`` under the lower-case name that ``logging`` has for it."""
        level = self.level.lower()
        return {"warn": "warning", "dpanic": "critical", "panic": "critical", "fatal": "critical"}.get(level, level)


class PrometheusReader(Config, frozen=True):
    """The address where the collector's self-metrics are served in Prometheus' text format.

    Names get a unit or ``_total`` only if ``without_units`` or ``without_type_suffix`` is set to false.
    """

    host: str = "localhost"
    port: int = 8888
    without_scope_info: bool | None = None
    without_units: bool | None = None
    without_type_suffix: bool | None = None
    with_resource_constant_labels: Any = None
    translation_strategy: str | None = None


class PullExporter(Config, frozen=True):
    """The exporter of a pull metric reader."""

    prometheus: PrometheusReader | None = None


class PullReader(Config, frozen=True):
    """A metric reader that is scraped."""

    exporter: PullExporter = PullExporter()


class PeriodicReader(Config, frozen=True):
    """A metric reader that pushes at an interval."""

    exporter: Annotated[dict[str, Any], Content(dict[str, _ExporterFiles])] = msgspec.field(default_factory=dict)
    interval: int = 60000
    timeout: int = 30000


class Reader(Config, frozen=True):
    """One item of ``service::telemetry::metrics::readers``."""

    pull: PullReader | None = None
    periodic: PeriodicReader | None = None


DEFAULT_READER: Final = Reader(
    pull=PullReader(
        exporter=PullExporter(
            prometheus=PrometheusReader(without_scope_info=True, without_units=True, without_type_suffix=True)
        )
    )
)


class MetricsConfig(Config, frozen=True):
    """``service::telemetry::metrics``: the collector's self-metrics."""

    level: str = "Normal"
    readers: list[Reader] = msgspec.field(default_factory=lambda: [DEFAULT_READER])
    views: Any = None

    def __post_init__(self) -> None:
        if self.level.lower() not in ("none", "basic", "normal", "detailed"):
            raise ValueError(f'unknown metrics level "{self.level}"')
        if self.is_on and not self.readers:
            raise ValueError("collector telemetry metrics reader should exist when metric level is not none")

    @property
    def is_on(self) -> bool:
        return self.level.lower() != "none"


class TelemetryConfig(Config, frozen=True):
    """``service::telemetry``: the collector's internal telemetry."""

    logs: LogsConfig = LogsConfig()
    metrics: MetricsConfig = MetricsConfig()
    traces: Any = None
    resource: dict[str, Any] = msgspec.field(default_factory=dict)

    @property
    def without_effect(self) -> list[str]:
        """The keys that are set but have no effect."""
        given = {
            "traces": self.traces,
            "metrics::views": self.metrics.views,
            "logs::initial_fields": self.logs.initial_fields,
            "logs::error_output_paths": set(self.logs.error_output_paths) - {"stderr"},
        }
        return [key for key, value in given.items() if value]


class PipelineConfig(Config, frozen=True):
    """The receivers, processors and exporters of one pipeline."""

    receivers: list[ComponentID] = msgspec.field(default_factory=list)
    processors: list[ComponentID] = msgspec.field(default_factory=list)
    exporters: list[ComponentID] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.receivers:
            raise ValueError("must have at least one receiver")
        if not self.exporters:
            raise ValueError("must have at least one exporter")
        for id_ in self.processors:
            if self.processors.count(id_) > 1:
                raise ValueError(f'references processor "{id_}" multiple times')


class ServiceConfig(Config, frozen=True):
    """``service``: the enabled extensions, the pipelines and the internal telemetry."""

    telemetry: TelemetryConfig = TelemetryConfig()
    extensions: list[ComponentID] = msgspec.field(default_factory=list)
    pipelines: dict[str, PipelineConfig] = msgspec.field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PipelineID:
    """A pipeline's identifier in the configuration: ``signal`` or ``signal/name``."""

    signal: Signal
    name: str = ""

    @classmethod
    def parse(cls, text: str) -> PipelineID:
        """Read ``signal[/name]``.

        Raises:
            ValueError: there is no such signal, or the name is empty.

        """
        id_ = ComponentID.parse(text)
        if id_.type not in (*Signal, Signal.PROFILES):
            raise ValueError(
                f'in "{text}" id: unknown pipeline signal: "{id_.type}" (valid values: {[*map(str, Signal)]})'
            )
        return cls(Signal(id_.type), id_.name)

    def __str__(self) -> str:
        return f"{self.signal}/{self.name}" if self.name else str(self.signal)


@dataclass(frozen=True, slots=True)
class ConfiguredComponent:
    """A component's factory with its configuration."""

    factory: TelemetryFactory
    config: Any


type Components = Mapping[ComponentID, ConfiguredComponent]


@dataclass(frozen=True, slots=True)
class CollectorConfig:
    """A parsed and validated collector configuration."""

    components: Mapping[str, Components]
    """The configured components, by section: ``receivers``, ``processors`` and so on."""
    service: ServiceConfig
    pipelines: Mapping[PipelineID, PipelineConfig] = field(default_factory=dict)

    def encoded(self, *, reveals_secrets: bool = False) -> dict[str, Any]:
        """Return the configuration as a map, including defaults. Secrets are redacted unless ``reveals_secrets``."""
        sections = {
            section: {str(id_): encode(item.config, reveals_secrets=reveals_secrets) for id_, item in items.items()}
            for section, items in self.components.items()
        }
        return {**sections, "service": encode(self.service, reveals_secrets=reveals_secrets)}


def read_config(
    raw: Mapping[str, Any], catalog: Catalog, *, allows_no_pipelines: bool = False, allows_profiles: bool = False
) -> CollectorConfig:
    """Decode and validate a resolved configuration map.

    Raises:
        CollectorConfigError: a key is unknown, a value is invalid, or a reference is undefined.

    """
    reader = _Reader(catalog)
    config = reader.read(raw)
    if reader.problems:
        text = "\n".join(reader.problems)
        raise CollectorConfigError(
            f"failed to get config: cannot unmarshal the configuration: decoding failed due to the following "
            f"error(s):\n\n{text}"
        )
    problems = reader.invalid or list(_mistakes(config, allows_no_pipelines=allows_no_pipelines))
    problems += [
        f'service::pipelines: pipeline "{id_}": profiling signal support is at alpha level, gated under the '
        f'"service.profilesSupport" feature gate'
        for id_ in config.pipelines
        if id_.signal is Signal.PROFILES and not allows_profiles
    ]
    if problems:
        raise CollectorConfigError("invalid configuration: " + "\n".join(problems))
    return config


class _Reader:
    """Decodes a configuration section by section, collecting all errors."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self.problems: list[str] = []
        self.invalid: list[str] = []

    def read(self, raw: Mapping[str, Any]) -> CollectorConfig:
        known = [*SECTIONS, "service"]
        if unknown := sorted(raw.keys() - set(known)):
            self.problems.append(f"'' has invalid keys: {', '.join(unknown)} (valid values: {known})")
        sections = {section: self._section(section, raw.get(section)) for section in SECTIONS}
        service = self._service(raw.get("service"))
        pipelines = {}
        for name, pipeline in service.pipelines.items():
            try:
                pipelines[PipelineID.parse(name)] = pipeline
            except ValueError as error:
                self.invalid.append(f"service::pipelines: {error}")
        return CollectorConfig(sections, service, pipelines)

    def _section(self, section: str, raw: Any) -> dict[ComponentID, ConfiguredComponent]:
        given = raw.value if isinstance(raw, Expanded) else raw
        found: dict[ComponentID, ConfiguredComponent] = {}
        if given is None:
            return found
        if not isinstance(given, dict):
            self.problems.append(f"'{section}' expected a map, got '{type(given).__name__}'")
            return found
        for name, value in given.items():
            try:
                id_ = ComponentID.parse(name)
                factory = self._catalog.find(SECTIONS[section], id_)
            except (UnknownTypeError, ValueError) as error:
                self.problems.append(f"'{section}' {error}")
                continue
            if id_ in found:
                self.problems.append(f"'{section}' duplicate name \"{id_}\"")
            self._component(section, id_, factory, value, found)
        return found

    def _component(
        self,
        section: str,
        id_: ComponentID,
        factory: TelemetryFactory,
        raw: Any,
        found: dict[ComponentID, ConfiguredComponent],
    ) -> None:
        value = raw.value if isinstance(raw, Expanded) else raw
        if value is not None and not isinstance(value, dict):
            self.problems.append(
                f"'{section}' error reading configuration for \"{id_}\": expected a map, got {value!r}"
            )
            return
        try:
            found[id_] = ConfiguredComponent(factory, decode(value, factory.config))
        except DecodingError as error:
            self.problems.append(f"'{section}' error reading configuration for \"{id_}\": {error}")
        except InvalidError as error:
            self.invalid += [f"{'::'.join((section, str(id_), *path))}: {text}" for path, text in error.problems]
            found[id_] = ConfiguredComponent(factory, None)

    def _service(self, raw: Any) -> ServiceConfig:
        value = raw.value if isinstance(raw, Expanded) else raw
        try:
            return decode(value, ServiceConfig)
        except DecodingError as error:
            self.problems += [f"'service' {problem}" for problem in error.problems]
        except InvalidError as error:
            self.invalid += [f"{'::'.join(('service', *path))}: {text}" for path, text in error.problems]
        return ServiceConfig()


def _mistakes(config: CollectorConfig, *, allows_no_pipelines: bool) -> Iterator[str]:
    """Yield the validation errors that involve several sections."""
    parts = config.components
    if not any(parts.values()):
        yield "empty configuration file"
        return
    if not allows_no_pipelines:
        if not parts["receivers"]:
            yield "no receiver configuration specified in config"
        if not parts["exporters"]:
            yield "no exporter configuration specified in config"
        if not config.pipelines:
            yield "service::pipelines: service must have at least one pipeline"
    for id_ in parts["connectors"]:
        for section in ("exporters", "receivers"):
            if id_ in parts[section]:
                kind = section.removesuffix("s")
                yield (
                    f'connectors::{id_}: ambiguous ID: Found both "{id_}" {kind} and "{id_}" connector. '
                    f"Change one of the components' IDs to eliminate ambiguity "
                    f'(e.g. rename "{id_}" connector to "{id_}/connector")'
                )
    for id_ in config.service.extensions:
        if id_ not in parts["extensions"]:
            yield f'service::extensions: references extension "{id_}" which is not configured'
    for pipeline, used in config.pipelines.items():
        for kind, ids in (("receiver", used.receivers), ("processor", used.processors), ("exporter", used.exporters)):
            for id_ in ids:
                is_connector = kind != "processor" and id_ in parts["connectors"]
                if id_ not in parts[f"{kind}s"] and not is_connector:
                    yield f'service::pipelines::{pipeline}: references {kind} "{id_}" which is not configured'


__all__ = ["CollectorConfig", "CollectorConfigError", "Duration", "read_config"]
