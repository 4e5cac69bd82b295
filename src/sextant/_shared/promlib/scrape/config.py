"""Scrape configuration: ``global`` and ``scrape_configs``, with global defaults applied to each job.

Upstream counterpart: Prometheus' ``config`` for scrapes.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Annotated, ClassVar, Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.path_access import Content, NoAccess, OutputFile, PathAccess
from sextant._shared.promlib.config.decode import DiscoveryConfigs
from sextant._shared.promlib.config.fields import (
    ALWAYS,
    HIDDEN,
    INLINE,
    Settings,
    SettingsError,
    Unsigned,
    Unsigned64,
    without_empty,
)
from sextant._shared.promlib.config.http_client import HttpClient
from sextant._shared.promlib.config.scalars import NO_FILE, Duration, FileName, Size
from sextant._shared.promlib.discovery.catalog import static_groups
from sextant._shared.promlib.model.names import Escaping, ValidationScheme, is_text
from sextant._shared.promlib.relabel import Rule
from sextant._shared.promlib.textparse.formats import DEFAULT_PROTOCOLS, PROTOBUF_FIRST, Protocol

_MINUTE: Final = Duration(60)
_TEN_SECONDS: Final = Duration(10)
_NONE: Final = Duration(0)
EMPTY_JOB: Final = without_empty("empty or null scrape config section")
_INHERITED_LIMITS: Final = (
    "body_size_limit",
    "sample_limit",
    "target_limit",
    "label_limit",
    "label_name_length_limit",
    "label_value_length_limit",
    "keep_dropped_targets",
    "scrape_failure_log_file",
)


class _UnsetSize(Size):
    """The 0 of a limit that the file leaves out. Then a built-in limit applies, which a written 0 lifts."""

    __slots__ = ()


class _UnsetCount(int):
    """The same for a number."""

    __slots__ = ()


_UNSET_SIZE: Final = _UnsetSize(0)
_UNSET_COUNT: Final = _UnsetCount(0)


@dataclass(slots=True, kw_only=True)
class GlobalConfig(Settings):
    """``global``: defaults for scrape jobs and rules."""

    scrape_interval: Duration = _NONE
    scrape_timeout: Duration = _NONE
    scrape_protocols: list[str] = field(default_factory=list)
    evaluation_interval: Duration = _NONE
    rule_query_offset: Duration = _NONE
    query_log_file: OutputFile[FileName] = NO_FILE
    query_max_series: Unsigned64 = 0
    query_max_samples_read: Unsigned64 = 0
    query_max_duration: Duration = _NONE
    scrape_failure_log_file: OutputFile[FileName] = NO_FILE
    external_labels: dict[str, str] = field(default_factory=dict)
    body_size_limit: Size = _UNSET_SIZE
    sample_limit: Unsigned = _UNSET_COUNT
    target_limit: Unsigned = 0
    label_limit: Unsigned = 0
    label_name_length_limit: Unsigned = 0
    label_value_length_limit: Unsigned = 0
    keep_dropped_targets: Unsigned = 0
    metric_name_validation_scheme: ValidationScheme = ValidationScheme.UTF8
    metric_name_escaping_scheme: str = ""
    scrape_native_histograms: bool = False
    convert_classic_histograms_to_nhcb: bool = False
    always_scrape_classic_histograms: bool = False
    extra_scrape_metrics: bool = False

    def check(self) -> None:
        """Reject invalid external labels and a timeout longer than the interval, and fill in defaults."""
        for name, value in self.external_labels.items():
            if not self.metric_name_validation_scheme.takes_label(name):
                raise SettingsError(f"{quote(name)} is not a valid label name")
            if not is_text(value):
                raise SettingsError(f"{quote(value)} is not a valid label value")
        self.scrape_interval = self.scrape_interval or _MINUTE
        if self.scrape_timeout > self.scrape_interval:
            raise SettingsError("global scrape timeout greater than scrape interval")
        self.scrape_timeout = self.scrape_timeout or min(_TEN_SECONDS, self.scrape_interval)
        self.evaluation_interval = self.evaluation_interval or _MINUTE
        if self.scrape_protocols:
            try:
                check_protocols(self.scrape_protocols)
            except SettingsError as error:
                raise SettingsError(f"{error} for global config") from None


def check_protocols(names: Sequence[str]) -> tuple[Protocol, ...]:
    """Parse ``scrape_protocols``.

    Raises:
        SettingsError: a protocol is unknown or duplicated.

    """
    if not names:
        raise SettingsError("scrape_protocols cannot be empty")
    found: list[Protocol] = []
    for name in names:
        if name.lower() in {known.lower() for known in found}:
            raise SettingsError(f"duplicated protocol in scrape_protocols, got [{' '.join(names)}]")
        found.append(_protocol(name, "scrape_protocols: "))
    return tuple(found)


def _protocol(name: str, place: str) -> Protocol:
    try:
        return Protocol(name)
    except ValueError:
        supported = " ".join(Protocol)
        raise SettingsError(f"{place}unknown scrape protocol {name}, supported: [{supported}]") from None


@dataclass(slots=True, kw_only=True)
class ScrapeConfig(Settings):
    """The configuration of one scrape job. Call ``inherit`` to apply the global defaults before using it."""

    job_name: str = field(default="", metadata=ALWAYS)
    honor_labels: bool = False
    honor_timestamps: bool = field(default=True, metadata=ALWAYS)
    track_timestamps_staleness: bool = field(default=False, metadata=ALWAYS)
    params: dict[str, list[str]] = field(default_factory=dict)
    scrape_interval: Duration = _NONE
    scrape_timeout: Duration = _NONE
    scrape_protocols: list[str] = field(default_factory=list)
    fallback_scrape_protocol: str = ""
    scrape_native_histograms: bool | None = None
    always_scrape_classic_histograms: bool | None = None
    convert_classic_histograms_to_nhcb: bool | None = None
    scrape_failure_log_file: OutputFile[FileName] = NO_FILE
    metrics_path: NoAccess[str] = "/metrics"
    scheme: str = "http"
    enable_compression: bool = field(default=True, metadata=ALWAYS)
    body_size_limit: Size = _UNSET_SIZE
    sample_limit: Unsigned = _UNSET_COUNT
    target_limit: Unsigned = 0
    label_limit: Unsigned = 0
    label_name_length_limit: Unsigned = 0
    label_value_length_limit: Unsigned = 0
    native_histogram_bucket_limit: Unsigned = 0
    native_histogram_min_bucket_factor: float = 0.0
    keep_dropped_targets: Unsigned = 0
    metric_name_validation_scheme: ValidationScheme | None = None
    metric_name_escaping_scheme: str = ""
    extra_scrape_metrics: bool | None = None
    http: HttpClient = field(default_factory=HttpClient, metadata=INLINE)
    relabel_configs: list[Rule] = field(
        default_factory=list, metadata=without_empty("empty or null target relabeling rule in scrape config")
    )
    metric_relabel_configs: list[Rule] = field(
        default_factory=list, metadata=without_empty("empty or null metric relabeling rule in scrape config")
    )
    discovery: DiscoveryConfigs = field(default_factory=DiscoveryConfigs, metadata=INLINE)
    protocols: tuple[Protocol, ...] = field(default=(), metadata=HIDDEN)
    """The parsed ``scrape_protocols``."""
    fallback: Protocol | None = field(default=None, metadata=HIDDEN)
    lifted_limits: frozenset[str] = field(default=frozenset(), metadata=HIDDEN)
    """Which of ``body_size_limit`` and ``sample_limit`` the job or ``global`` sets to 0, and neither to more."""
    trusts_relabeling: bool = field(default=True, metadata=HIDDEN)
    """Whether an administrator wrote the relabeling rules, so that the egress policy allows the addresses in them."""
    trusts_pod_ip: bool = field(default=True, metadata=HIDDEN)
    """Whether the egress policy allows a loopback pod IP. Not so if a tenant can select others' host-network pods."""

    def check(self) -> None:
        """Refuse a job without a name, and targets that are URLs."""
        if not self.job_name:
            raise SettingsError("job_name is empty")
        self.http.check()
        if not self.relabel_configs:
            check_static_targets(self.discovery)

    def inherit(self, defaults: GlobalConfig) -> None:
        """Fill in unset fields from the global configuration.

        Raises:
            SettingsError: the result is inconsistent.

        """
        try:
            self._inherit_times(defaults)
            self._inherit_rest(defaults)
            self._choose_protocols(defaults)
            self._choose_names(defaults)
        except SettingsError as error:
            raise error if error.line else SettingsError(str(error), self.line) from None
        for rule in (*self.relabel_configs, *self.metric_relabel_configs):
            rule.validate(self.names)

    @property
    def names(self) -> ValidationScheme:
        return self.metric_name_validation_scheme or ValidationScheme.UTF8

    def _inherit_times(self, defaults: GlobalConfig) -> None:
        self.scrape_interval = self.scrape_interval or defaults.scrape_interval
        if self.scrape_timeout > self.scrape_interval:
            raise SettingsError(
                f"scrape timeout greater than scrape interval for scrape config with job name {quote(self.job_name)}"
            )
        self.scrape_timeout = self.scrape_timeout or min(defaults.scrape_timeout, self.scrape_interval)

    def _inherit_rest(self, defaults: GlobalConfig) -> None:
        for name in ("body_size_limit", "sample_limit"):
            limits = (getattr(self, name), getattr(defaults, name))
            if not any(limits) and not all(isinstance(limit, _UnsetSize | _UnsetCount) for limit in limits):
                self.lifted_limits |= {name}
        for name in _INHERITED_LIMITS:
            if not getattr(self, name):
                setattr(self, name, getattr(defaults, name))
        for name in (
            "scrape_native_histograms",
            "always_scrape_classic_histograms",
            "convert_classic_histograms_to_nhcb",
            "extra_scrape_metrics",
        ):
            if getattr(self, name) is None:
                setattr(self, name, getattr(defaults, name))

    def _choose_protocols(self, defaults: GlobalConfig) -> None:
        if not self.scrape_protocols:
            chosen = PROTOBUF_FIRST if self.scrape_native_histograms else DEFAULT_PROTOCOLS
            self.scrape_protocols = defaults.scrape_protocols or [str(protocol) for protocol in chosen]
        job = f"for scrape config with job name {quote(self.job_name)}"
        try:
            self.protocols = check_protocols(self.scrape_protocols)
        except SettingsError as error:
            raise SettingsError(f"{error} {job}") from None
        if self.fallback_scrape_protocol:
            self.fallback = _protocol(self.fallback_scrape_protocol, f"invalid fallback_scrape_protocol {job}: ")

    def _choose_names(self, defaults: GlobalConfig) -> None:
        """Resolve the job's name validation scheme and escaping scheme."""
        common = defaults.metric_name_escaping_scheme or _escaping_for(defaults.metric_name_validation_scheme)
        _check_escaping(common, "global")
        own = self.metric_name_validation_scheme
        self.metric_name_validation_scheme = own or defaults.metric_name_validation_scheme
        if not self.metric_name_escaping_scheme:
            self.metric_name_escaping_scheme = common if own is None else _escaping_for(own)
        if self.metric_name_escaping_scheme == Escaping.ALLOW_UTF8 and self.names is not ValidationScheme.UTF8:
            raise SettingsError("utf8 metric names requested but validation scheme is not set to UTF8")
        _check_escaping(self.metric_name_escaping_scheme, "scrape config")


def _escaping_for(names: ValidationScheme) -> str:
    return str(Escaping.UNDERSCORES if names is ValidationScheme.LEGACY else Escaping.ALLOW_UTF8)


def _check_escaping(name: str, owner: str) -> None:
    if name not in tuple(Escaping):
        known = "'allow-utf-8', 'underscores', 'dots', or 'values'"
        raise SettingsError(
            f"unknown {owner} name escaping method specified, must be one of {known}, got {quote(name)}"
        )


def check_static_targets(found: DiscoveryConfigs) -> None:
    """Reject static targets that are URLs instead of addresses.

    Raises:
        SettingsError: with Prometheus' message.

    """
    for group in static_groups(found):
        for target in group.targets:
            check_address(target)


def check_address(address: str) -> None:
    """Reject a target address that contains a slash.

    Raises:
        SettingsError: with Prometheus' message.

    """
    if "/" in address:
        raise SettingsError(f"{quote(address)} is not a valid hostname")


@dataclass(slots=True, kw_only=True)
class ScrapeFile(Settings):
    """The contents of a file listed in ``scrape_config_files``."""

    go_type: ClassVar[str] = "config.ScrapeConfigs"

    scrape_configs: list[ScrapeConfig] = field(default_factory=list, metadata=EMPTY_JOB)


@dataclass(slots=True, kw_only=True)
class ScrapeOnlyConfig(Settings):
    """A configuration with only the scrape sections, as used by the Collector's prometheus receiver."""

    global_: GlobalConfig = field(default_factory=GlobalConfig, metadata={"key": "global"})
    scrape_config_files: Annotated[list[FileName], PathAccess.READ, Content(ScrapeFile)] = field(default_factory=list)
    scrape_configs: list[ScrapeConfig] = field(default_factory=list, metadata=EMPTY_JOB)

    def check(self) -> None:
        """Validate ``global`` and apply its defaults to the jobs."""
        self.global_.check()
        inherit_all(self.scrape_configs, self.global_)


def inherit_all(jobs: Iterable[ScrapeConfig], defaults: GlobalConfig) -> None:
    """Apply the global defaults to every job.

    Raises:
        SettingsError: a job is invalid, or two have the same name.

    """
    names: set[str] = set()
    for job in jobs:
        job.inherit(defaults)
        if job.job_name in names:
            raise SettingsError(f"found multiple scrape configs with job name {quote(job.job_name)}", job.line)
        names.add(job.job_name)
