"""Alerts, and the interface for sending them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Protocol

from sextant._shared.promlib.model.labels import Labels


class AlertState(IntEnum):
    """The state of an alert. A rule's state is the highest of its alerts' states."""

    UNKNOWN = 0
    INACTIVE = 1
    PENDING = 2
    FIRING = 3

    def __str__(self) -> str:
        return self.name.lower()


@dataclass(slots=True)
class Alert:
    """One alert of an alerting rule, for one label set. Times are Unix seconds, with 0 for never."""

    labels: Labels
    annotations: Mapping[str, str]
    value: float
    active_at: float
    state: AlertState = AlertState.PENDING
    fired_at: float = 0.0
    resolved_at: float = 0.0
    last_sent_at: float = 0.0
    valid_until: float = 0.0
    """When receivers may consider the alert resolved, unless it is resent."""
    keep_firing_since: float = 0.0

    def is_due(self, now: float, resend_delay: float) -> bool:
        """Whether the alert must be sent: it was resolved since the last send, or ``resend_delay`` has passed.

        Pending alerts are never sent.
        """
        if self.state is AlertState.PENDING:
            return False
        return self.resolved_at > self.last_sent_at or self.last_sent_at + resend_delay < now


class Notify(Protocol):
    """Accepts alerts for delivery to Alertmanager. It must not block."""

    def __call__(self, expr: str, alerts: Sequence[Alert]) -> None:
        """Accept copies of firing or resolved alerts for delivery. ``expr`` is the expression of their rule."""
        ...
