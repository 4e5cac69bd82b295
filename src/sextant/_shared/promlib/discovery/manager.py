"""The discovery manager: runs all discoverers of one scrape job or one Alertmanager configuration."""

import logging
from collections.abc import Callable, Sequence

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import TaskSet, guard
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.decode import DiscoveryConfigs
from sextant._shared.promlib.discovery.catalog import UnsupportedDiscoveryError, discoverers, static_groups
from sextant._shared.promlib.discovery.metrics import CONFIG_NAME
from sextant._shared.promlib.discovery.target_group import ADDRESS, Discoverer, TargetGroup

type Take = Callable[[str, Sequence[TargetGroup]], None]
"""Callback for changed target groups. It gets the discoverer's name, as sources are unique only per discoverer."""


class DiscoveryManager:
    """Runs the discoverers of one configuration. Static groups are delivered at start, others as they are found."""

    def __init__(self, name: str, sections: DiscoveryConfigs, registry: Registry, clock: Clock, take: Take) -> None:
        self.problem = ""
        """An error message that explains why targets may be missing."""
        self._name = name
        self._sections = sections
        self._registry = registry
        self._clock = clock
        self._take = take
        self._logger = logging.getLogger("sextant.scrape.discovery")
        self._tasks = TaskSet(self._on_failure)

    def start(self) -> None:
        for place, group in enumerate(static_groups(self._sections)):
            targets = [{ADDRESS: address} for address in group.targets]
            self._take("static", [TargetGroup(str(place), targets, group.labels)])
        try:
            for name, discoverer in discoverers(self._sections, self._registry):
                self._tasks.spawn(self._run(name, discoverer), name=f"{self._name} {name}")
        except UnsupportedDiscoveryError as error:
            self.problem = str(error)
            self._logger.error("%s: %s", self._name, error)  # noqa: TRY400 - the configuration is the reason

    async def stop(self) -> None:
        await self._tasks.cancel()

    async def _run(self, name: str, discoverer: Discoverer) -> None:
        """Run a discoverer, restarting it when it fails."""
        CONFIG_NAME.set(self._name)

        async def run() -> None:
            await discoverer.run(lambda groups: self._take(name, groups), self._clock)

        await guard(f"discovery {name}", run, self._clock, Backoff(maximum=30.0), self._logger)

    def _on_failure(self, error: BaseException) -> None:
        self.problem = one_sentence(error)
        self._logger.error("%s: %s", self._name, self.problem, exc_info=error)
