"""Loads ``prometheus.yml`` and the files it refers to together, so that a reload is all or nothing."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from glob import glob
from pathlib import Path

import orjson

from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.scrape.config import ScrapeConfig
from sextant._systems.prometheus.config.document import Config, all_scrape_configs, parse, read
from sextant._systems.prometheus.config.limitations import config_refusals
from sextant._systems.prometheus.flags import Flags
from sextant._systems.prometheus.promql import ParserOptions
from sextant._systems.prometheus.promql.syntax.functions import Function
from sextant._systems.prometheus.querycost import Budget
from sextant._systems.prometheus.rules.evaluation import AlertContext
from sextant._systems.prometheus.rules.groups import Group
from sextant._systems.prometheus.rules.loader import Defaults, load_groups
from sextant._systems.prometheus.tsdb.core.options import DAY, Options

type Stamp = Mapping[str, tuple[int, int]]


@dataclass(frozen=True, slots=True)
class LoadedConfig:
    """A configuration together with the scrape jobs and rule groups of the files it refers to."""

    config: Config
    jobs: Sequence[ScrapeConfig]
    groups: Sequence[Group]
    rule_defaults: Defaults = field(default_factory=Defaults)
    fallback_jobs: frozenset[str] = frozenset()
    """The names of the jobs that are suspended while another scrapes the same."""
    stamp: Stamp = field(default_factory=dict)
    """The state of each file just before it was read, so that no later change goes unnoticed."""

    @property
    def external_labels(self) -> Mapping[str, str]:
        return self.config.global_.external_labels


def dialect(flags: Flags, functions: tuple[Function, ...] = ()) -> ParserOptions:
    return ParserOptions(
        experimental_functions=flags.has_feature("promql-experimental-functions"),
        fill_modifiers=flags.has_feature("promql-binop-fill-modifiers"),
        unquoted_names=flags.has_feature("promql-unquoted-utf8-names"),
        functions=functions,
    )


def load(flags: Flags, external_url: str, registry: Registry, functions: tuple[Function, ...] = ()) -> LoadedConfig:
    """Load the file named by ``--config.file``, and the scrape config files and rule files it refers to.

    ``external_url`` is the server's URL for alert templates. ``functions`` are the user-defined PromQL functions that
    rules may call.

    Raises:
        OSError: a file cannot be read.
        SettingsError: the configuration is invalid.
        RulesError: a rule file is invalid.

    """
    main_stamp = stamps(flags, None)
    config = read(Path(flags.text("config.file")), registry, os.environ, is_agent=flags.is_on("agent"))
    stamp = {**stamps(flags, config), **main_stamp}
    if addresses := flags.texts("alertmanager.address"):
        section = {"alerting": {"alertmanagers": [{"static_configs": [{"targets": addresses}]}]}}
        config.alerting.alertmanagers += parse(orjson.dumps(section), registry).alerting.alertmanagers
    fallbacks, own = frozenset(flags.texts("scrape.fallback-job")), {job.job_name for job in config.scrape_configs}
    jobs = all_scrape_configs(config, registry, replaced=fallbacks & own)
    if refusals := config_refusals(config, jobs):
        raise SettingsError("; ".join(refusals))
    if flags.has_feature("extra-scrape-metrics"):
        for job in jobs:
            job.extra_scrape_metrics = True
    found = config.global_
    defaults = Defaults(
        interval=float(found.evaluation_interval),
        query_offset=float(found.rule_query_offset),
        surroundings=AlertContext(found.external_labels, external_url),
        names=found.metric_name_validation_scheme,
        dialect=dialect(flags, functions),
    )
    return LoadedConfig(config, jobs, load_groups(rule_files(config), defaults), defaults, fallbacks - own, stamp)


def query_budget(flags: Flags, config: Config | None) -> Budget:
    budget = Budget(flags.number("query.timeout") / 1000, flags.number("query.max-samples"))
    if config is None or not flags.has_feature("query-cost"):
        return budget
    found = config.global_
    seconds = float(found.query_max_duration) or budget.seconds
    return Budget(seconds, budget.samples, found.query_max_series, found.query_max_samples_read)


def rule_files(config: Config) -> list[Path]:
    return [Path(name) for pattern in config.rule_files for name in sorted(glob(pattern))]  # noqa: PTH207 - may be absolute


def stamps(flags: Flags, config: Config | None) -> Stamp:
    """Return the modification time and size of each configuration file by path, for change detection.

    The rule files and scrape config files of ``config`` are included, unless it is None.
    """
    paths = [Path(flags.text("config.file"))]
    if config is not None:
        patterns = config.scrape_config_files
        paths += rule_files(config)
        paths += [Path(name) for pattern in patterns for name in sorted(glob(pattern))]  # noqa: PTH207 - may be absolute
    found: dict[str, tuple[int, int]] = {}
    for path in paths:
        try:
            status = path.stat()
        except OSError:
            continue
        found[str(path)] = (status.st_mtime_ns, status.st_size)
    return found


def storage_options(flags: Flags, config: Config | None) -> Options:
    """Return the TSDB options. The configuration file takes precedence over flags."""
    name = "agent" if flags.is_on("agent") else "tsdb"
    options = Options(
        min_block_duration=flags.number("storage.tsdb.min-block-duration"),
        max_block_duration=flags.number("storage.tsdb.max-block-duration"),
        max_target_series=Options().max_series,  # each job has its sample_limit
        max_ahead=11 * 60_000,  # scrapes and remote write accept samples up to 10 minutes ahead
        has_lock_file=not flags.is_on(f"storage.{name}.no-lockfile"),
    )
    time, size = flags.number("storage.tsdb.retention.time"), flags.number("storage.tsdb.retention.size")
    if config is not None:
        tsdb = config.storage.tsdb
        time = round(float(tsdb.retention.time) * 1000) or time
        size = int(tsdb.retention.size) or size
        options = replace(
            options,
            out_of_order_window=round(float(tsdb.out_of_order_time_window) * 1000),
            retention_percentage=tsdb.retention.percentage,
            max_exemplars=config.storage.exemplars.max_exemplars,
        )
    if name == "agent":
        time = flags.number("storage.agent.retention.max-time")
    return replace(
        options, retention_time=time or (0 if size or options.retention_percentage else 15 * DAY), retention_size=size
    )
