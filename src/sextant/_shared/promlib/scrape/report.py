"""The report series that Prometheus adds to every scrape: ``up`` and ``scrape_*``."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from sextant._shared.promlib.model.labels import NAME, Labels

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
    """The size of the response body, or -1 if it exceeded the body size limit."""

    def values(self, *, extra: tuple[float, float] | None) -> list[float]:
        """Return the sample values of ``up`` and the ``scrape_*`` series, in the order of ``series``.

        ``extra`` holds the scrape timeout and sample limit, if the extra scrape metrics are enabled.
        """
        values = [float(not self.error), self.duration, float(self.scraped), float(self.kept), float(self.added)]
        return values if extra is None else [*values, *extra, float(self.body_bytes)]


def series(target: Labels, *, has_extra: bool) -> Sequence[Labels]:
    """Return the label sets of the ``up`` and ``scrape_*`` series of the target with the labels ``target``.

    ``has_extra`` adds the series of the ``extra-scrape-metrics`` feature.
    """
    names = (*_NAMES, *_EXTRA_NAMES) if has_extra else _NAMES
    return [tuple(sorted((*target, (NAME, name)))) for name in names]
