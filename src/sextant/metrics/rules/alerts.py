"""Alerts as plain data, and who is told of them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Protocol

from sextant.prometheus.model.labels import Labels


class AlertState(IntEnum):
    """How far an alert is; a rule has the highest of its alerts."""

    UNKNOWN = 0
    INACTIVE = 1
    PENDING = 2
    FIRING = 3

    def __str__(self) -> str:
        return self.name.lower()


@dataclass(slots=True)
class Alert:
    """One instance of an alerting rule. Times are seconds since 1970, 0 for never."""

    labels: Labels
    annotations: Mapping[str, str]
    value: float
    active_at: float
    state: AlertState = AlertState.PENDING
    fired_at: float = 0.0
    resolved_at: float = 0.0
    last_sent_at: float = 0.0
    valid_until: float = 0.0
    """When whoever was told may take the alert for resolved, if nothing more is heard."""
    keep_firing_since: float = 0.0

    def is_due(self, now: float, resend_delay: float) -> bool:
        """Whether the alert is to be sent (again)."""
        if self.state is AlertState.PENDING:
            return False
        return self.resolved_at > self.last_sent_at or self.last_sent_at + resend_delay < now


class Notify(Protocol):
    """Takes alerts to be sent to the Alertmanagers; it must not wait for them."""

    def __call__(self, expr: str, alerts: Sequence[Alert]) -> None:
        """Take copies of alerts that fire or have been resolved; ``expr`` is their rule's expression."""
        ...
