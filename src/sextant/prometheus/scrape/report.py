"""The report series that Prometheus adds to every scrape: ``up`` and ``scrape_*``."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from sextant.prometheus.model.labels import NAME, Labels

_NAMES: Final = (
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
)
_EXTRA_NAMES: Final = ("scrape_timeout_seconds", "scrape_sample_limit", "scrape_body_size_bytes")


@dataclass(slots=True)
class Report:
    """The outcome and statistics of one scrape."""

    error: str = ""
    duration: float = 0.0
    scraped: int = 0
    kept: int = 0
    added: int = 0
    body_bytes: int = 0
    """-1 if the body size limit was exceeded."""

    def values(self, *, extra: tuple[float, float] | None) -> list[float]:
        """Return the values of ``series``; ``extra`` are timeout and sample limit."""
        values = [float(not self.error), self.duration, float(self.scraped), float(self.kept), float(self.added)]
        return values if extra is None else [*values, *extra, float(self.body_bytes)]


def series(target: Labels, *, has_extra: bool) -> Sequence[Labels]:
    """Return the labels of a target's report series."""
    names = (*_NAMES, *_EXTRA_NAMES) if has_extra else _NAMES
    return [tuple(sorted((*target, (NAME, name)))) for name in names]
