"""Self-metrics of scraping, under Prometheus' metric names."""

from collections import defaultdict
from dataclasses import dataclass, field

from sextant._shared.foundation.exposition import family, label_text


@dataclass(slots=True)
class Durations:
    """The count and sum of observed durations, in seconds."""

    count: int = 0
    total: float = 0.0

    def add(self, seconds: float) -> None:
        self.count += 1
        self.total += seconds


@dataclass(slots=True)
class ScrapeMetrics:
    """Self-metrics shared by all scrape loops of a manager."""

    intervals: dict[str, Durations] = field(default_factory=lambda: defaultdict(Durations))
    """Actual time between scrapes, by configured interval."""
    syncs: dict[str, Durations] = field(default_factory=lambda: defaultdict(Durations))
    """Time taken to sync a scrape pool's targets, by job."""
    too_many_samples: int = 0
    too_large_bodies: int = 0
    beyond_label_limits: int = 0
    beyond_target_limit: int = 0
    targets_without_form: int = 0
    """The number of discovered targets that were rejected for invalid labels."""
    repeated_samples: int = 0
    """Samples dropped because their series occurred twice in one scrape."""
    future_samples: int = 0
    """Samples dropped because their timestamp was too far ahead."""

    def lines(self) -> list[str]:
        """Return all metrics in the text exposition format."""
        return [
            *_durations(
                "target_interval_length_seconds", "Actual intervals between scrapes.", "interval", self.intervals
            ),
            *_durations("target_sync_length_seconds", "Time to follow changes of targets.", "scrape_job", self.syncs),
            *_counter("scrapes_exceeded_sample_limit_total", "Scrapes with too many samples.", self.too_many_samples),
            *_counter(
                "scrapes_exceeded_body_size_limit_total", "Scrapes with too large a body.", self.too_large_bodies
            ),
            *_counter(
                "scrape_pool_exceeded_label_limits_total", "Scrapes beyond a label limit.", self.beyond_label_limits
            ),
            *_counter(
                "scrape_pool_exceeded_target_limit_total",
                "How often a job had too many targets.",
                self.beyond_target_limit,
            ),
            *_counter("sync_failed_total", "Targets that could not be made.", self.targets_without_form),
        ]


def labelled(value: float, **labels: str) -> str:
    """Format the ``{labels} value`` part of a sample line in the text exposition format."""
    return f"{label_text(labels.items())} {value:.16g}"


def _counter(name: str, text: str, value: int) -> list[str]:
    return family(f"prometheus_target_{name}", "counter", text, value)


def _durations(name: str, text: str, label: str, found: dict[str, Durations]) -> list[str]:
    """Format durations as a summary metric with only ``_sum`` and ``_count``, in the text exposition format."""
    totals = [f"prometheus_{name}_sum{label_text([(label, key)])} {one.total}" for key, one in found.items()]
    counts = [f"prometheus_{name}_count{label_text([(label, key)])} {one.count}" for key, one in found.items()]
    return [*family(f"prometheus_{name}", "summary", text), *totals, *counts]
