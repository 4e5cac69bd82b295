"""The scrape manager: runs a scrape pool per job and applies configuration reloads."""

import asyncio
import logging
import socket
from collections.abc import Mapping, Sequence
from dataclasses import replace

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.discovery.catalog import BUILTIN
from sextant._shared.promlib.model.batch import Sink
from sextant._shared.promlib.scrape.config import ScrapeConfig
from sextant._shared.promlib.scrape.failure_log import FailureLogs
from sextant._shared.promlib.scrape.loop import Options
from sextant._shared.promlib.scrape.metrics import ScrapeMetrics
from sextant._shared.promlib.scrape.pool import PoolContext, ScrapePool


class ScrapeManager:
    """Scrapes all jobs into ``sink``.

    ``apply`` may be called before or after the start. Unchanged jobs are not interrupted.
    """

    def __init__(self, sink: Sink, registry: Registry | None = None, options: Options | None = None) -> None:
        self.pools: dict[str, ScrapePool] = {}
        """Scrape pools by job name."""
        self._sink = sink
        self._registry = registry if registry is not None else Registry(BUILTIN)
        self._options = options or Options()
        self._jobs: Sequence[ScrapeConfig] = ()
        self._external_labels: Mapping[str, str] = {}
        self._host: Host | None = None
        self._failures: FailureLogs | None = None
        self._logger = logging.getLogger("sextant.scrape")
        self._ending = TaskSet(self._on_failure)

    @property
    def metrics(self) -> ScrapeMetrics:
        """The self-metrics of scraping."""
        return self._options.metrics

    async def start(self, host: Host) -> None:
        self._host = host
        self._failures = FailureLogs(host.clock)
        self.apply(self._jobs, self._external_labels)
        host.report(Status.READY)

    async def stop(self) -> None:
        self._host = None
        pools, self.pools = self.pools, {}
        await self._ending.cancel()
        await asyncio.gather(*(pool.stop() for pool in pools.values()))
        if self._failures is not None:
            self._failures.close()

    def apply(self, jobs: Sequence[ScrapeConfig], external_labels: Mapping[str, str]) -> None:
        """Replace the scrape jobs.

        ``external_labels`` seed the scrape offsets, so that replicas scrape at different times.

        Raises:
            OSError: a scrape failure log cannot be opened; the old configuration stays in effect.

        """
        if self._host is not None and self._failures is not None:
            self._failures.open(job.scrape_failure_log_file for job in jobs)
            self._replace_pools(jobs, external_labels, self._host, self._failures)
        self._jobs, self._external_labels = jobs, dict(external_labels)

    def _replace_pools(
        self, jobs: Sequence[ScrapeConfig], external_labels: Mapping[str, str], host: Host, failures: FailureLogs
    ) -> None:
        seed = f"{socket.gethostname()}{sorted(external_labels.items())}"
        common = PoolContext(self._sink, host.clock, self._registry, self._options, seed, lambda _url, _error: None)
        pools: dict[str, ScrapePool] = {}
        for job in jobs:
            old = self.pools.pop(job.job_name, None)
            if old is not None and old.job == job:
                pools[job.job_name] = old
                continue
            failed = failures.writer(job.scrape_failure_log_file, job.job_name)
            pool = ScrapePool(job, replace(common, failed=failed))
            pool.start(old)
            pools[job.job_name] = pool
            if old is not None:
                self._ending.spawn(old.stop(), name=f"{job.job_name} before")
        for name, old in self.pools.items():
            self._ending.spawn(old.retire(), name=f"end of {name}")
        self.pools = pools

    def _on_failure(self, error: BaseException) -> None:
        self._logger.error("%s", one_sentence(error), exc_info=error)
