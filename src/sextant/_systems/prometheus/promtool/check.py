"""``promtool check config``, ``web-config``, ``metrics`` and ``service-discovery``."""

import os
from collections.abc import Iterator, Sequence
from glob import glob
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, TextIO

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.discovery.target_group import TargetGroup
from sextant._shared.promlib.scrape.config import ScrapeConfig
from sextant._shared.promlib.scrape.targets import TargetError, discovered_labels, make_target
from sextant._systems.prometheus.config.document import Config, all_scrape_configs, read
from sextant._systems.prometheus.config.limitations import config_refusals, config_warnings
from sextant._systems.prometheus.rules.check import FAILURE, LINT_FAILURE, SUCCESS, CheckOptions, check_rules

if TYPE_CHECKING:
    import asyncio

    import orjson

    from sextant._shared.foundation import clock as clocks
    from sextant._shared.promlib.discovery import manager, target_group_json
    from sextant._systems.prometheus.config import web
    from sextant._systems.prometheus.promtool import lint
else:
    asyncio = DeferredModule("asyncio")
    orjson = DeferredModule("orjson")
    target_group_json = DeferredModule("sextant._shared.promlib.discovery.target_group_json")
    clocks = DeferredModule("sextant._shared.foundation.clock")
    web = DeferredModule("sextant._systems.prometheus.config.web")
    lint = DeferredModule("sextant._systems.prometheus.promtool.lint")
    manager = DeferredModule("sextant._shared.promlib.discovery.manager")


def check_config(
    files: Sequence[str],
    registry: Registry,
    options: CheckOptions,
    output: TextIO,
    errors: TextIO,
    *,
    is_syntax_only: bool = False,
    is_agent: bool = False,
    finds_long_intervals: bool = False,
    lookback: float = 300.0,
) -> int:
    """Run ``promtool check config`` on configuration files and their rule files, and return the exit code.

    ``is_syntax_only`` skips the files that a configuration refers to, and ``is_agent`` checks for agent mode.
    ``finds_long_intervals`` reports scrape intervals of at least ``lookback`` seconds.
    """
    code = SUCCESS
    for name in files:
        output.write(f"Checking {name}\n")
        try:
            config = read(Path(name), registry, os.environ, is_agent=is_agent)
            rules = [] if is_syntax_only else list(_existing_rules(config))
            jobs = config.scrape_configs if is_syntax_only else all_scrape_configs(config, registry)
            if not is_syntax_only:
                _check_files(jobs)
                for job in jobs:
                    _check_target_files(job, output)
        except (SettingsError, OSError, SextantError) as error:
            errors.write(f"  FAILED: {error}\n")
            output.write("\n")
            code = FAILURE
            continue
        output.writelines(f"  WARNING: Sextant's server refuses {text}\n" for text in config_refusals(config, jobs))
        output.writelines(f"  WARNING: {warning}\n" for warning in config_warnings(config, jobs))
        if rules:
            output.write(f"  SUCCESS: {len(rules)} rule files found\n")
        output.write(f" SUCCESS: {name} is valid prometheus config file syntax\n\n")
        long = [job for job in jobs if finds_long_intervals and job.scrape_interval >= lookback]
        for job in long:
            words = "too long scrape interval found, data point will be marked as stale"
            errors.write(f"  FAILED: {words} - job: {job.job_name}, interval: {job.scrape_interval}\n")
        if long and options.is_lint_fatal:
            code = code or LINT_FAILURE
        if rules:
            codes = code, check_rules(rules, options, output, output, errors)
            code = FAILURE if FAILURE in codes else max(codes)
    return code


def _existing_rules(config: Config) -> Iterator[str]:
    for pattern in config.rule_files:
        found = sorted(glob(pattern))  # noqa: PTH207 - may be absolute
        if not found and "*" not in pattern:
            raise SextantError(f'"{pattern}" does not point to an existing file')
        yield from found


def _check_files(jobs: Sequence[ScrapeConfig]) -> None:
    for job in jobs:
        tls, authorization = job.http.tls_config, job.http.authorization
        kinds = {"client cert file": tls.cert_file, "client key file": tls.key_file}
        if authorization is not None:
            kinds["authorization credentials or bearer token file"] = authorization.credentials_file
        for kind, name in kinds.items():
            if name and not Path(name).exists():
                raise SextantError(f'error checking {kind} "{name}": stat {name}: no such file or directory')


def _check_target_files(job: ScrapeConfig, output: TextIO) -> None:
    for pattern in (name for section in job.discovery.by_key.get("file_sd_configs", ()) for name in section.files):
        paths = sorted(map(Path, glob(pattern)))  # noqa: PTH207 - may be absolute
        if not paths:
            output.write(f'  WARNING: file "{pattern}" for file_sd in scrape job "{job.job_name}" does not exist\n')
        for path in paths:
            try:
                for group in target_group_json.read_groups(
                    path.read_bytes(), is_yaml=path.suffix.lower() != ".json", source=str, labels={}
                ):
                    for target in group.targets:
                        make_target(job, discovered_labels(job, group, target))
            except (target_group_json.TargetListError, TargetError) as error:
                raise SextantError(f'checking SD file "{path}": {error}') from error


def check_metrics(source: BinaryIO, output: TextIO, errors: TextIO, *, is_extended: bool, has_lint: bool) -> int:
    """Run ``promtool check metrics`` on the text exposition in ``source``, and return the exit code.

    ``has_lint`` reports lint problems, and ``is_extended`` prints the cardinality of each metric.
    """
    try:
        found = lint.families(source.read())
    except SextantError as error:
        errors.write(f"error while linting: {error}\n")
        return FAILURE
    told = [
        f"{family.name} {problem}\n"
        for family in sorted(found, key=lambda one: one.name)
        for problem in sorted(lint.problems(family))
    ]
    if has_lint:
        errors.write("".join(told))
    if is_extended:
        total = sum(len(family.series) for family in found)
        rows = sorted(((len(family.series), family.name) for family in found), key=lambda row: -row[0])
        width = max([len("Metric"), *(len(name) for _, name in rows)]) + 4
        output.write(f"{'Metric'.ljust(width)}Cardinality    Percentage    \n")
        output.writelines(f"{name.ljust(width)}{count!s:15}{count / total:.2%}\n" for count, name in rows)
        output.write(f"{'Total'.ljust(width)}{total!s:15}{'100%':14}\n")
    return LINT_FAILURE if told and has_lint else SUCCESS


def check_discovery(
    file: str, job_name: str, seconds: float, registry: Registry, output: TextIO, errors: TextIO
) -> int:
    """Run ``promtool check service-discovery``, and return the exit code.

    It prints the targets that a job discovers within ``seconds``, with their labels before and after relabeling.
    """
    try:
        jobs = all_scrape_configs(read(Path(file), registry, os.environ), registry)
    except (SettingsError, OSError) as error:
        errors.write(f"Cannot load config {error}\n")
        return FAILURE
    job = next((job for job in jobs if job.job_name == job_name), None)
    if job is None:
        errors.write(f"Job {job_name} not found. Choose one of:\n")
        errors.write("".join(f"\t{job.job_name}\n" for job in jobs))
        return FAILURE
    found = asyncio.run(_found(job, registry, seconds))
    output.write(
        orjson.dumps(
            [_shown(job, *problem) for problem in found], option=orjson.OPT_INDENT_2 | orjson.OPT_SORT_KEYS
        ).decode()
    )
    return SUCCESS


async def _found(job: ScrapeConfig, registry: Registry, seconds: float) -> list[tuple[TargetGroup, dict[str, str]]]:
    groups: dict[tuple[str, str], TargetGroup] = {}
    clock = clocks.SystemClock()

    def take(origin: str, changed: Sequence[TargetGroup]) -> None:
        groups.update({(origin, group.source): group for group in changed})

    finder = manager.DiscoveryManager(job.job_name, job.discovery, registry, clock, take)
    finder.start()
    is_static = set(job.discovery.by_key) <= {"static_configs"}
    await clock.sleep(0 if is_static else seconds)
    await finder.stop()
    return [(group, dict(target)) for group in groups.values() for target in group.targets]


def _shown(job: ScrapeConfig, group: TargetGroup, target: dict[str, str]) -> dict[str, object]:
    discovered = discovered_labels(job, group, target)
    try:
        made = make_target(job, discovered)
    except TargetError as error:
        return {"discoveredLabels": discovered, "labels": {}, "error": str(error)}
    return {"discoveredLabels": discovered, "labels": dict(made.all_labels) if made else {}}


def check_web_config(names: Sequence[str], output: TextIO) -> int:
    """Check files for ``--web.config.file`` and return the exit code."""
    code = SUCCESS
    for name in names:
        try:
            web.read_web_config(Path(name))
        except SettingsError as error:
            output.write(f"{name} FAILED: {error.__cause__}\n")
            code = FAILURE
        else:
            output.write(f"{name} SUCCESS\n")
    return code
