"""Configuration of the ``prometheus`` receiver. ``config`` holds a Prometheus scrape configuration."""

from collections.abc import Mapping, Sequence
from glob import glob
from pathlib import Path
from typing import Annotated, Any, Final
from urllib.parse import urlsplit

import yaml

from sextant._shared.foundation.path_access import Content
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.discovery.catalog import BUILTIN, sections
from sextant._shared.promlib.discovery.settings import HttpDiscovery
from sextant._shared.promlib.discovery.unsupported_settings import unsupported_settings
from sextant._shared.promlib.scrape.config import ScrapeConfig, ScrapeFile, ScrapeOnlyConfig, inherit_all
from sextant._shared.promlib.textparse.formats import Protocol
from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.net.config import HTTPClientConfig

_UNSUPPORTED: Final = {
    "alert_config.alertmanagers": ("alerting", "alertmanagers"),
    "alert_config.relabel_configs": ("alerting", "alert_relabel_configs"),
    "remote_read": ("remote_read",),
    "remote_write": ("remote_write",),
    "rule_files": ("rule_files",),
}


class TargetAllocatorConfig(HTTPClientConfig, frozen=True):
    """Settings for the Target Allocator, which distributes scrape jobs and targets among collectors."""

    timeout: Duration = Duration(0)
    interval: Duration = Duration(30)
    collector_id: str = ""
    http_sd_config: Annotated[dict[str, Any] | None, Content(HttpDiscovery)] = None
    http_scrape_config: Annotated[dict[str, Any] | None, Content(ScrapeConfig)] = None

    def __post_init__(self) -> None:
        if not urlsplit(self.endpoint).scheme:
            raise ValueError(f"TargetAllocator endpoint is not valid: {self.endpoint}")
        if not self.collector_id or "${" in self.collector_id:
            raise ValueError("CollectorID is not a valid ID")
        if self.interval <= 0:
            raise ValueError(f"interval must be a positive duration, got {self.interval:g}s")


class PrometheusReceiverConfig(Config, frozen=True):
    """The receiver's configuration. ``discovery_reload_on_startup`` is ignored, as discovery always starts at once."""

    config: Annotated[dict[str, Any] | None, Content(ScrapeOnlyConfig)] = None
    trim_metric_suffixes: bool = False
    target_allocator: Section[TargetAllocatorConfig] = None
    api_server: dict[str, Any] | None = None
    scrape_on_shutdown: bool = False
    discovery_reload_on_startup: bool = False
    initial_scrape_offset: Duration = Duration(0)

    def __post_init__(self) -> None:
        given = self.config or {}
        if not (given.get("scrape_configs") or given.get("scrape_config_files")) and self.target_allocator is None:
            raise ValueError("no Prometheus scrape_configs or target_allocator set")
        wrong = [name for name, path in _UNSUPPORTED.items() if _found(given, path)]
        if wrong:
            raise ValueError("unsupported features:\n\t" + "\n\t".join(wrong))
        for name, value in (
            ("api_server", (self.api_server or {}).get("enabled")),
            ("scrape_on_shutdown", self.scrape_on_shutdown),
        ):
            if value:
                raise ValueError(f"'{name}' is not supported")
        _ = part_of(given)


def _found(given: Mapping[str, Any], path: Sequence[str]) -> Any:
    value: Any = given
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def part_of(given: Mapping[str, Any]) -> ScrapeOnlyConfig:
    """Parse the embedded Prometheus configuration. The fallback scrape protocol defaults to text.

    Raises:
        ValueError: Prometheus would reject it.

    """
    text = yaml.safe_dump(_without_lines(given), allow_unicode=True)
    try:
        part = load(text, ScrapeOnlyConfig, sections(Registry(BUILTIN)))
    except SettingsError as error:
        raise ValueError(str(error)) from error
    _fall_back_to_text(part.scrape_configs)
    return part


def jobs_of(part: ScrapeOnlyConfig) -> list[ScrapeConfig]:
    """Return all scrape configs, including those from ``scrape_config_files``.

    Raises:
        ValueError: a file has no scrape configs, a job name is duplicated, or a job cannot work here.
        OSError: a file cannot be read.

    """
    jobs = list(part.scrape_configs)
    try:
        for pattern in part.scrape_config_files:
            for path in sorted(glob(str(pattern))):  # noqa: PTH207 - patterns may be absolute
                found = load(Path(path).read_bytes(), ScrapeFile, sections(Registry(BUILTIN)))
                jobs += found.scrape_configs
        inherit_all(jobs, part.global_)
    except SettingsError as error:
        raise ValueError(str(error)) from error
    for job in jobs:
        if problem := next(unsupported_settings(job, job.discovery), ""):
            raise ValueError(f'scrape job "{job.job_name}": {problem}')
    _fall_back_to_text(jobs)
    return jobs


def _fall_back_to_text(jobs: Sequence[ScrapeConfig]) -> None:
    for job in jobs:
        if job.fallback is None:
            job.fallback_scrape_protocol, job.fallback = str(Protocol.TEXT_0_0_4), Protocol.TEXT_0_0_4


def _without_lines(value: Any) -> Any:
    """Convert parsed YAML to plain dicts, lists and scalars, without source line information."""
    if isinstance(value, Mapping):
        return {str(key): _without_lines(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_without_lines(item) for item in value]
    return str(value) if isinstance(value, str) else value
