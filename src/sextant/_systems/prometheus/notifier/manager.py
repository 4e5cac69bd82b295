"""The notifier component, which forwards alerts from the rules to all Alertmanagers."""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.discovery.catalog import BUILTIN
from sextant._shared.promlib.relabel import Rule
from sextant._systems.prometheus.config.sections import Alerting
from sextant._systems.prometheus.notifier.alertmanagers import AlertmanagerSet
from sextant._systems.prometheus.notifier.alerts import notification, relabelled
from sextant._systems.prometheus.rules.alerts import Alert

DEFAULT_CAPACITY: Final = 10_000
DRAIN_SECONDS: Final = 5.0


@dataclass(frozen=True, slots=True)
class NotifierOptions:
    """Notifier options: the server's external URL, and the queue capacity per Alertmanager."""

    external_url: str = ""
    capacity: int = DEFAULT_CAPACITY
    drain_seconds: float = DRAIN_SECONDS


class Notifier:
    """The component that sends the rules' alerts to all Alertmanagers.

    It implements ``rules.alerts.Notify``. The configuration may be set with ``apply`` before or after the start.
    """

    def __init__(self, registry: Registry | None = None, options: NotifierOptions | None = None) -> None:
        self.sets: list[AlertmanagerSet] = []
        self._registry = registry if registry is not None else Registry(BUILTIN)
        self._options = options or NotifierOptions()
        self._alerting = Alerting()
        self._rules: Sequence[Rule] = ()
        self._external_labels: Mapping[str, str] = {}
        self._host: Host | None = None

    def __call__(self, expr: str, alerts: Sequence[Alert]) -> None:
        """Queue the alerts of one rule for all Alertmanagers.

        ``expr`` is the rule's expression, for the generator URL.
        """
        found = [notification(alert, expr, self._options.external_url) for alert in alerts]
        found = relabelled(found, self._rules, self._external_labels)
        if found:
            for group in self.sets:
                group.send(found)

    @property
    def capacity(self) -> int:
        """The queue capacity per Alertmanager."""
        return self._options.capacity

    @property
    def active(self) -> list[str]:
        """The URLs of the active Alertmanagers, to which alerts are sent."""
        return sorted({url for group in self.sets for url in group.queues})

    @property
    def dropped(self) -> list[str]:
        """The URLs of Alertmanagers that relabelling drops."""
        return sorted({url for group in self.sets for url in group.dropped})

    async def start(self, host: Host) -> None:
        self._host = host
        await self.apply(self._alerting, self._external_labels)
        host.report(Status.READY)

    async def stop(self) -> None:
        self._host = None
        sets, self.sets = self.sets, []
        await asyncio.gather(*(group.stop(self._options.drain_seconds) for group in sets))

    async def apply(self, alerting: Alerting, external_labels: Mapping[str, str]) -> None:
        """Apply a new alerting configuration. Unchanged Alertmanager sets keep their queues."""
        self._alerting, self._external_labels = alerting, dict(external_labels)
        self._rules = alerting.alert_relabel_configs
        if self._host is None:
            return
        old = self.sets
        self.sets = []
        for place, settings in enumerate(alerting.alertmanagers):
            known = next((group for group in old if group.settings == settings), None)
            if known is not None:
                old.remove(known)
                self.sets.append(known)
                continue
            group = AlertmanagerSet(place, settings, self._registry, self._host.clock, self._options.capacity)
            group.start()
            self.sets.append(group)
        await asyncio.gather(*(group.stop(self._options.drain_seconds) for group in old))
