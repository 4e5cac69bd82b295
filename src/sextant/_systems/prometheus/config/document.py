"""Parsing and validation of the top-level ``prometheus.yml`` document, from text or from a file."""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from glob import glob
from pathlib import Path
from typing import Annotated, Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.path_access import Content, PathAccess, ReadPath
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.decode import Kinds, load
from sextant._shared.promlib.config.fields import Settings, SettingsError, place_files, without_empty
from sextant._shared.promlib.config.scalars import FileName
from sextant._shared.promlib.discovery.catalog import BUILTIN, sections
from sextant._shared.promlib.scrape.config import EMPTY_JOB, GlobalConfig, ScrapeConfig, ScrapeFile, inherit_all
from sextant._systems.prometheus.config.sections import (
    Alerting,
    Otlp,
    RemoteRead,
    RemoteWrite,
    Runtime,
    Storage,
    Tracing,
)

_FILES: Final = re.compile(r"[^*]*(\*[^/]*)?")
_VARIABLE: Final = re.compile(r"\$(?:\$|\{([^}]*)\}|([a-zA-Z_][a-zA-Z0-9_]*|[0-9*#@!?-]))", re.ASCII)
_NOT_FOR_AGENTS: Final = ("alerting", "rule_files", "remote_read")


@dataclass(slots=True, kw_only=True)
class Config(Settings):
    """A parsed ``prometheus.yml``. Create it with ``parse`` or ``read``."""

    global_: GlobalConfig = field(default_factory=GlobalConfig, metadata={"key": "global"})
    runtime: Runtime = field(default_factory=Runtime)
    alerting: Alerting = field(default_factory=Alerting)
    rule_files: ReadPath[list[FileName]] = field(default_factory=list)
    scrape_config_files: Annotated[list[FileName], PathAccess.READ, Content(ScrapeFile)] = field(default_factory=list)
    scrape_configs: list[ScrapeConfig] = field(default_factory=list, metadata=EMPTY_JOB)
    storage: Storage = field(default_factory=Storage)
    tracing: Tracing | None = None
    remote_write: list[RemoteWrite] = field(
        default_factory=list, metadata=without_empty("empty or null remote write config section")
    )
    remote_read: list[RemoteRead] = field(
        default_factory=list, metadata=without_empty("empty or null remote read config section")
    )
    otlp: Otlp = field(default_factory=Otlp)

    def check(self) -> None:
        """Apply the global defaults to the jobs, and reject duplicate names."""
        self.global_.check()
        for kind, files in (("rule", self.rule_files), ("scrape config", self.scrape_config_files)):
            for name in files:
                if not _FILES.fullmatch(name):
                    raise SettingsError(f"invalid {kind} file path {quote(name)}")
        inherit_all(self.scrape_configs, self.global_)
        names = self.global_.metric_name_validation_scheme
        self.alerting.validate(names)
        self.otlp.validate(names)
        for remote in self.remote_write:
            for rule in remote.write_relabel_configs:
                rule.validate(names)
        _check_names("write", self.remote_write)
        _check_names("read", self.remote_read)


def _check_names(direction: str, remotes: list[RemoteWrite] | list[RemoteRead]) -> None:
    seen: set[str] = set()
    for remote in remotes:
        if remote.name and remote.name in seen:
            words = f"found multiple remote {direction} configs with job name {quote(remote.name)}"
            raise SettingsError(words, remote.line)
        seen.add(remote.name)


def parse(text: str | bytes, registry: Registry | None = None, environment: Mapping[str, str] | None = None) -> Config:
    """Parse the text of a ``prometheus.yml``, leaving file paths unresolved.

    ``registry`` provides the service discovery mechanisms. Variables in external labels are expanded from
    ``environment``.

    Raises:
        SettingsError: the configuration is invalid; the message is Prometheus'.

    """
    config = load(text, Config, _kinds(registry))
    labels = config.global_.external_labels
    expanded = {name: expand(value, environment or {}) for name, value in labels.items()}
    config.global_.external_labels = {name: value for name, value in expanded.items() if value}
    return config


def expand(text: str, environment: Mapping[str, str]) -> str:
    """Expand ``$NAME`` and ``${NAME}``, and ``$$`` to a dollar sign. Unset variables expand to an empty string."""
    return _VARIABLE.sub(lambda match: "$" if match[0] == "$$" else environment.get(match[1] or match[2], ""), text)


def read(
    path: Path,
    registry: Registry | None = None,
    environment: Mapping[str, str] | None = None,
    *,
    is_agent: bool = False,
) -> Config:
    """Read and validate a ``prometheus.yml``, resolving relative paths against its directory.

    ``registry`` provides the service discovery mechanisms. Variables in external labels are expanded from
    ``environment``. ``is_agent`` validates the file for agent mode.

    Raises:
        OSError: the file cannot be read.
        SettingsError: Prometheus would refuse the configuration.

    """
    try:
        config = parse(path.read_bytes(), registry, environment)
    except SettingsError as error:
        place = f" (line {error.line})" if error.line else ""
        raise SettingsError(f"parsing YAML file {path}: {error}{place}", error.line) from error
    if is_agent:
        for name in _NOT_FOR_AGENTS:
            if getattr(config, name) not in ([], Alerting()):
                raise SettingsError(f"field {name} is not allowed in agent mode")
    place_files(config, str(path.parent))
    return config


def all_scrape_configs(
    config: Config, registry: Registry | None = None, replaced: Collection[str] = ()
) -> list[ScrapeConfig]:
    """Return all scrape jobs, including those in ``scrape_config_files``, which are reread on every call.

    Those files' jobs with a name in ``replaced`` are left out.

    Raises:
        OSError: a file cannot be read.
        SettingsError: a file is invalid, or repeats a job name.

    """
    jobs = list(config.scrape_configs)
    found_in = dict.fromkeys((job.job_name for job in jobs), "main config file")
    for pattern in config.scrape_config_files:
        for name in sorted(glob(pattern)):  # noqa: PTH207 - the pattern may be absolute
            path = Path(name)
            try:
                found = load(path.read_bytes(), ScrapeFile, _kinds(registry)).scrape_configs
                found = [job for job in found if job.job_name not in replaced]
                for job in found:
                    job.inherit(config.global_)
                    _check_is_new(job, found_in)
                    found_in[job.job_name] = quote(str(path.absolute()))
            except SettingsError as error:
                raise SettingsError(f"{quote(str(path.absolute()))}: {error}", error.line) from error
            jobs += [place_files(job, str(path.parent)) for job in found]
    return jobs


def _check_is_new(job: ScrapeConfig, found_in: Mapping[str, str]) -> None:
    if job.job_name in found_in:
        place = found_in[job.job_name]
        words = f"found multiple scrape configs with job name {quote(job.job_name)}, first found in {place}"
        raise SettingsError(words, job.line)


def _kinds(registry: Registry | None) -> Kinds:
    return sections(registry if registry is not None else Registry(BUILTIN))
