"""Base classes of host metrics scrapers and their configurations."""

from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Literal, Protocol

import msgspec

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.component import Config
from sextant._systems.collector.processors.matching import RegexpOptions, text_test
from sextant._systems.collector.receivers.host_metrics.files import HostFiles
from sextant._systems.collector.receivers.scraping.builder import MetricsRecorder
from sextant._systems.collector.receivers.scraping.catalog import Catalog
from sextant._systems.collector.receivers.scraping.settings import MetricSettings, check_measures


class ScraperConfig(Config, frozen=True):
    """Settings common to all scrapers."""

    catalog: ClassVar[Catalog]
    metrics: dict[str, MetricSettings] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        check_measures([self.catalog], self.metrics)

    def scraper(self, files: HostFiles, clock: Clock) -> Scraper:
        """Create the scraper."""
        raise NotImplementedError


class Scraper(Protocol):
    """A host metrics scraper. It runs in a worker thread, and never concurrently with itself."""

    def scrape(self, builder: MetricsRecorder, message: Any, start: int) -> None:
        """Record the current values in the metrics builder. ``start`` is the host's boot time in Unix nanoseconds.

        Metrics with their own resources are written directly to ``message``.

        Raises:
            OSError, ScrapeError: the scrape was partial; the recorded values are still used.

        """
        ...


class NameMatch(Config, frozen=True):
    """Base class of name filters, which match exactly or by regular expression."""

    match_type: Literal["", "strict", "regexp"] = ""
    regexp: RegexpOptions | None = None

    def test(self, names: Sequence[str], what: str) -> Callable[[str], bool] | None:
        """Return a predicate that matches ``names`` according to ``match_type``, or None if ``names`` is empty.

        ``what`` names the filter in error messages.

        Raises:
            ValueError: ``match_type`` is missing, or a pattern is invalid.

        """
        if not names:
            return None
        if not self.match_type:
            raise ValueError(f"error creating {what}: unrecognized match_type: '', valid types are: [regexp strict]")
        return text_test(names, self.match_type)


def chooser(included: Callable[[str], bool] | None, excluded: Callable[[str], bool] | None) -> Callable[[str], bool]:
    """Combine two predicates into one for names that are included and not excluded. None means no filter."""
    return lambda name: (included is None or included(name)) and not (excluded is not None and excluded(name))
