"""Suspends a fallback scrape job while another job scrapes the same thing, so that no series is counted twice."""

import logging
from collections.abc import Collection, Mapping
from typing import Final

from sextant._shared.promlib.scrape.pool import ScrapePool

CHECK_SECONDS: Final = 2.0

logger = logging.getLogger("sextant.metrics")


class FallbackJobs:
    """Tracks which fallback jobs are replaced.

    A job is replaced while a target of another job has its label ``job`` and is up. If its targets have the label
    ``metrics_path``, as the kubelet's do, the other target's path must also end in that.
    """

    def __init__(self) -> None:
        self.replacements: dict[str, str] = {}
        """The name of the job that replaces it, by the name of each suspended job."""
        self._identities: dict[str, tuple[str, str]] = {}
        """The labels ``job`` and ``metrics_path`` of each fallback job, kept for when it has no pool."""

    def update(self, names: Collection[str], pools: Mapping[str, ScrapePool]) -> bool:
        """Compare the fallback jobs ``names`` with the other pools, and return whether ``replacements`` changed."""
        for name in pools.keys() & set(names):
            for active in pools[name].active[:1]:
                labels = dict(active.target.labels)
                self._identities[name] = labels.get("job", ""), labels.get("metrics_path", "")
        replacements: dict[str, str] = {}
        for other in sorted(pools.keys() - set(names)):
            scraped = _scraped(pools[other])
            for name, (job, suffix) in self._identities.items():
                if name in names and any(label == job and path.endswith(suffix) for label, path in scraped):
                    replacements.setdefault(name, other)
        for name in replacements.keys() - self.replacements.keys():
            logger.info("the job %s is suspended, since %s scrapes the same", name, replacements[name])
        for name in self.replacements.keys() - replacements.keys():
            logger.info("the job %s is no longer suspended", name)
        is_changed, self.replacements = replacements != self.replacements, replacements
        return is_changed


def _scraped(pool: ScrapePool) -> set[tuple[str, str]]:
    """Return the label ``job`` and the path of each target that is up."""
    targets = (dict(active.target.all_labels) for active in pool.active if active.state.health == "up")
    return {
        (labels.get("job", ""), labels.get("__metrics_path__", "")) for labels in targets if not _is_namesake(labels)
    }


def _is_namesake(labels: Mapping[str, str]) -> bool:
    """Whether a target has the job of one of the cluster's systems only because a Service has the same name."""
    return labels.get("job") == labels.get("service") in ("apiserver", "etcd", "alertmanager")
