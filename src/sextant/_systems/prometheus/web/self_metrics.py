"""The server's self-metrics, under the names that Prometheus dashboards and alerts expect."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, Final

from sextant._shared.foundation.exposition import family, process_lines
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.promlib.discovery.metrics import METER as DISCOVERY_METER
from sextant._shared.promlib.scrape.manager import ScrapeManager
from sextant._shared.promlib.scrape.metrics import labelled
from sextant._systems.prometheus.model.storage import Refusal
from sextant._systems.prometheus.notifier.manager import Notifier
from sextant._systems.prometheus.notifier.metrics import notification_lines
from sextant._systems.prometheus.remote.metrics import write_lines
from sextant._systems.prometheus.remote.write_storage import WriteStorage
from sextant._systems.prometheus.rules.manager import RuleManager
from sextant._systems.prometheus.templates import METER as TEMPLATE_METER
from sextant._systems.prometheus.tsdb.storage import Storage
from sextant._systems.prometheus.web.responses import ApiError, ErrorType
from sextant._systems.prometheus.web.status import PROMETHEUS_VERSION, Runtime


def own_metrics(
    runtime: Runtime,
    storage: Storage,
    scrapes: ScrapeManager,
    rules: RuleManager,
    notifier: Notifier,
    writers: WriteStorage,
) -> list[str]:
    pools = scrapes.pools
    targets = (
        labelled(len(pool.active) + pool.dropped_count, config=name, name="scrape") for name, pool in pools.items()
    )
    described = (
        labelled(sum(len(target.state.metadata) for target in pool.active), scrape_job=name)
        for name, pool in pools.items()
    )
    return [
        *_family("build_info", "The version whose API is served.", labelled(1, version=PROMETHEUS_VERSION)),
        *_family("config_last_reload_successful", "Whether the last reload succeeded.", runtime.is_configured),
        *_family("config_last_reload_success_timestamp_seconds", "When one last did.", runtime.configured_at),
        *_family("target_scrape_pools_total", "Scrape pools.", len(pools)),
        *_family("sd_discovered_targets", "Discovered targets.", *targets),
        *_family("target_metadata_cache_entries", "Metrics with metadata.", *described),
        *_storage_lines(storage),
        *_refused_scrape_lines(storage, scrapes),
        *DISCOVERY_METER.lines(),
        *TEMPLATE_METER.lines(),
        *_rule_lines(rules),
        *scrapes.metrics.lines(),
        *notification_lines(notifier),
        *write_lines(writers.writers),
        *process_lines(),
    ]


def _storage_lines(storage: Storage) -> Iterator[str]:
    stats = storage.stats()
    unloaded = sum(damage.reason.startswith("the block is left out") for damage in storage.damages)
    yield from _family("remote_storage_samples_in_total", "Samples offered to remote write.", stats.samples)
    for name, text, value in (
        ("head_series", "Series in memory.", stats.series),
        ("head_series_created_total", "Series created in memory.", stats.created_series),
        ("head_min_time", "The oldest sample in memory, in milliseconds.", stats.first_time),
        ("head_max_time", "The newest sample in memory, in milliseconds.", stats.last_time),
        ("lowest_timestamp", "The oldest sample, in milliseconds.", stats.oldest_time),
        ("head_chunks", "Column blocks and sample runs in memory.", stats.head_chunks),
        ("head_min_time_seconds", "The oldest sample in memory.", stats.first_time / 1000),
        ("head_max_time_seconds", "The newest sample in memory.", stats.last_time / 1000),
        ("lowest_timestamp_seconds", "The oldest sample.", stats.oldest_time / 1000),
        ("head_samples_appended_total", "Samples ingested.", stats.samples),
        (
            "out_of_order_samples_total",
            "Samples refused as out of order.",
            stats.refused.get(Refusal.OUT_OF_ORDER, 0),
        ),
        (
            "out_of_bound_samples_total",
            "Samples refused as out of bounds.",
            stats.refused.get(Refusal.OUT_OF_BOUNDS, 0),
        ),
        ("too_old_samples_total", "Samples refused as too old.", stats.refused.get(Refusal.TOO_OLD, 0)),
        ("wal_storage_size_bytes", "Size of the log.", stats.log_bytes),
        ("wal_corruptions_total", "Damaged places in the log and in blocks.", len(storage.damages)),
        ("wal_segment_current", "The number of the log file being written.", stats.log_segment),
        ("clean_start", "Whether the last shutdown was clean; -1 without a lock file.", stats.clean_start),
        ("compactions_failed_total", "Failures to write, compact or delete blocks.", stats.failed_compactions),
        ("reloads_failures_total", "Blocks that could not be loaded.", unloaded),
        ("storage_blocks_bytes", "Size of the blocks.", stats.block_bytes),
        ("storage_failing", "Whether samples cannot be written.", bool(storage.problem)),
        ("blocks_loaded", "Number of blocks.", stats.blocks),
        ("exemplar_exemplars_in_storage", "Exemplars kept.", stats.exemplars),
    ):
        yield from _family(f"tsdb_{name}", text, value)


def _refused_scrape_lines(storage: Storage, scrapes: ScrapeManager) -> Iterator[str]:
    refused, dropped = Counter(storage.stats().refused_in_scrapes), scrapes.metrics
    for reason, count in (
        ("duplicate_timestamp", refused[Refusal.DUPLICATE] + dropped.repeated_samples),
        ("out_of_order", refused[Refusal.OUT_OF_ORDER]),
        ("out_of_bounds", refused[Refusal.OUT_OF_BOUNDS] + dropped.future_samples),
    ):
        text = f"Scraped samples that were refused: {reason.replace('_', ' ')}."
        yield from _family(f"target_scrapes_sample_{reason}_total", text, count)


def _rule_lines(rules: RuleManager) -> Iterator[str]:
    groups = rules.groups
    for name, text, values in (
        ("last_duration_seconds", "Duration of the last evaluation.", [group.duration for group in groups]),
        ("last_evaluation_timestamp_seconds", "Time of the last evaluation.", [group.evaluated_at for group in groups]),
        ("interval_seconds", "The interval of a group.", [group.interval for group in groups]),
        ("rules", "Number of rules.", [float(len(group.rules)) for group in groups]),
    ):
        samples = (labelled(value, rule_group=";".join(one.key)) for one, value in zip(groups, values, strict=True))
        yield from _family(f"rule_group_{name}", text, *samples)
    yield from rules.meter.lines()


_LINE: Final = re.compile(r"([^{ ]+)(?:\{(.*)\})? (.+)")
_LABEL: Final = re.compile(r'([^=,]+)="((?:[^"\\]|\\.)*)"')


def as_documents(text: str, pattern: str) -> list[dict[str, Any]]:
    """Convert a text exposition of counters and gauges to one JSON object per metric family.

    Only families whose names match the regular expression ``pattern`` are kept; an empty one keeps all.

    Raises:
        ApiError: the pattern is invalid.

    """
    try:
        wanted = Regex(pattern or ".*")
    except PatternError as error:
        raise ApiError(ErrorType.BAD_DATA, f"invalid metric_name_pattern: {error}") from error
    found: dict[str, dict[str, Any]] = {}
    for line in text.splitlines():
        if line.startswith("# "):
            _, word, name, rest = line.split(" ", 3)
            family_ = found.setdefault(name, {"name": name, "metric": []})
            family_["help" if word == "HELP" else "type"] = rest if word == "HELP" else rest.upper()
        elif (match := _LINE.fullmatch(line)) and found.get(match[1], {}).get("type") in ("COUNTER", "GAUGE"):
            family_ = found[match[1]]
            sample: dict[str, Any] = {family_["type"].lower(): {"value": float(match[3])}}
            if match[2]:
                sample["label"] = [{"name": name, "value": value} for name, value in _LABEL.findall(match[2])]
            family_["metric"].append(sample)
    return [one for name, one in found.items() if one["metric"] and wanted.fullmatch(name)]


def _family(name: str, text: str, *values: float | str) -> Sequence[str]:
    return family(f"prometheus_{name}", "counter" if name.endswith("_total") else "gauge", text, *values)
