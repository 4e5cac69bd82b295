"""Alerts in Alertmanager's API format."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote_plus

from sextant._shared.promlib import relabel
from sextant._systems.prometheus.rules.alerts import Alert


@dataclass(frozen=True, slots=True)
class Notification:
    """An alert to be sent to Alertmanager. Times are Unix seconds."""

    labels: Mapping[str, str]
    annotations: Mapping[str, str]
    starts_at: float
    ends_at: float
    """When the alert was resolved, or when it expires unless it is resent."""
    generator_url: str

    def document(self) -> dict[str, Any]:
        return {
            "annotations": dict(self.annotations),
            "endsAt": _time(self.ends_at),
            "startsAt": _time(self.starts_at),
            "generatorURL": self.generator_url,
            "labels": dict(self.labels),
        }


def notification(alert: Alert, expr: str, external_url: str) -> Notification:
    """Convert a rule's alert to a notification whose generator URL links to ``expr``."""
    link = f"{external_url.rstrip('/')}/graph?g0.expr={quote_plus(expr)}&g0.tab=1"
    ends_at = alert.resolved_at or alert.valid_until
    return Notification(dict(alert.labels), alert.annotations, alert.fired_at, ends_at, link)


def relabelled(
    notifications: Iterable[Notification], rules: Sequence[relabel.Rule], external_labels: Mapping[str, str]
) -> list[Notification]:
    """Add the external labels and apply alert relabeling, omitting dropped alerts."""
    found: list[Notification] = []
    for item in notifications:
        labels = {**external_labels, **item.labels}
        if relabel.apply(rules, labels):
            changed = Notification(labels, item.annotations, item.starts_at, item.ends_at, item.generator_url)
            found.append(changed)
    return found


def _time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
