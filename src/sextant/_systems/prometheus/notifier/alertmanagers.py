"""The Alertmanager set of one ``alertmanagers`` item: discovery, relabeling and a send queue per Alertmanager."""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib import relabel
from sextant._shared.promlib.config.fields import SettingsError
from sextant._shared.promlib.discovery.egress import target_egress
from sextant._shared.promlib.discovery.manager import DiscoveryManager
from sextant._shared.promlib.discovery.target_group import ADDRESS, TargetGroup
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.user_agent import USER_AGENT
from sextant._shared.promlib.scrape.config import check_address
from sextant._shared.promlib.scrape.targets import SCHEME
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.urls import build_url
from sextant._systems.prometheus.config.sections import Alertmanager
from sextant._systems.prometheus.notifier.alerts import Notification, relabelled
from sextant._systems.prometheus.notifier.send_loop import SendQueue

PATH: Final = "__alerts_path__"


def alertmanager_url(settings: Alertmanager, group: TargetGroup, target: Mapping[str, str]) -> tuple[str, bool]:
    """Return the alerts URL of a discovered Alertmanager, and whether relabeling keeps that Alertmanager.

    ``target`` holds its discovered labels, and ``group`` is its target group.

    Raises:
        SettingsError: the Alertmanager's address is invalid.

    """
    prefix = settings.path_prefix.strip("/")
    path = f"/{prefix}/api/v2/alerts" if prefix else "/api/v2/alerts"
    labels = {SCHEME: settings.scheme, PATH: path}
    labels = {**group.labels, **target, **labels}
    before = dict(labels)
    is_kept = relabel.apply(settings.relabel_configs, labels)
    shown = labels if is_kept else before
    check_address(shown.get(ADDRESS, ""))
    return build_url(shown.get(SCHEME, ""), shown.get(ADDRESS, ""), shown.get(PATH, "")), is_kept


class AlertmanagerSet:
    """The Alertmanagers discovered for one ``alertmanagers`` configuration item. Alerts are sent to all of them."""

    def __init__(self, place: int, settings: Alertmanager, registry: Registry, clock: Clock, capacity: int) -> None:
        self.settings = settings
        self.queues: dict[str, SendQueue] = {}
        """Send queues by Alertmanager URL."""
        self.dropped: list[str] = []
        """URLs of Alertmanagers that relabelling drops."""
        self._capacity = capacity
        self._client = WebClient(settings.http, clock, USER_AGENT)
        self._finder = DiscoveryManager(f"alertmanagers {place}", settings.discovery, registry, clock, self._take)
        self._groups: dict[tuple[str, str], TargetGroup] = {}
        self._tasks = TaskSet(self._on_failure)
        self._senders: dict[str, asyncio.Task[None]] = {}
        self._logger = logging.getLogger("sextant.metrics.notifier")

    def start(self) -> None:
        self._finder.start()

    async def stop(self, drain_seconds: float) -> None:
        """Stop discovery, and drain the queues for up to ``drain_seconds``."""
        await self._finder.stop()
        await self._tasks.cancel()
        try:
            async with asyncio.timeout(drain_seconds):
                await asyncio.gather(*(queue.drain() for queue in self.queues.values()))
        except TimeoutError:
            left = sum(map(len, self.queues.values()))
            self._logger.warning(
                "Alert notification queue not drained on shutdown, dropping alerts", extra={"count": left}
            )
        finally:
            await self._client.close()

    def send(self, notifications: Sequence[Notification]) -> None:
        """Queue alerts for every Alertmanager."""
        if self.settings.alert_relabel_configs:
            notifications = relabelled(notifications, self.settings.alert_relabel_configs, {})
        if notifications:
            for queue in self.queues.values():
                queue.add(notifications)

    def _take(self, origin: str, groups: Sequence[TargetGroup]) -> None:
        for group in groups:
            self._groups[origin, group.source] = group
            if not group.targets:
                del self._groups[origin, group.source]
        kept: dict[str, EgressPolicy | None] = {}
        dropped: dict[str, None] = {}
        for group in self._groups.values():
            for target in group.targets:
                try:
                    url, is_kept = alertmanager_url(self.settings, group, target)
                except SettingsError as error:
                    self._logger.warning("Creating discovered Alertmanagers failed", extra={"err": str(error)})
                    continue
                if is_kept:
                    kept[url] = target_egress(group, target, self.settings.relabel_configs)
                else:
                    dropped[url] = None
        self.dropped = list(dropped)
        for url in [url for url in self.queues if url not in kept]:
            del self.queues[url]
            self._senders.pop(url).cancel()
        for url, egress in kept.items():
            if url not in self.queues:
                queue = SendQueue(url, self._client, self.settings.timeout, self._capacity, egress)
                self.queues[url] = queue
                self._senders[url] = self._tasks.create(queue.run(), name=f"alerts for {url}")

    def _on_failure(self, error: BaseException) -> None:
        self._logger.error("%s", one_sentence(error), exc_info=error)
