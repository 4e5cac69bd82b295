"""The built-in storage failure alert. A rule could not report a full disk, as its input would not be stored."""

from dataclasses import replace
from typing import Final

from sextant._systems.prometheus.rules.alerts import Alert, AlertState, Notify

_RESEND_SECONDS: Final = 60.0


class StorageAlert:
    """Fires ``PrometheusStorageFailing`` for as long as the storage has a problem."""

    def __init__(self, notify: Notify, instance: str) -> None:
        self._notify = notify
        self._labels = (("alertname", "PrometheusStorageFailing"), ("instance", instance), ("severity", "critical"))
        self._alert: Alert | None = None

    def update(self, problem: str, now: float) -> None:
        if problem and self._alert is None:
            self._alert = Alert(self._labels, {"summary": problem}, 1, now, AlertState.FIRING, fired_at=now)
        alert = self._alert
        if alert is None:
            return
        if not problem:
            alert.state, alert.resolved_at, self._alert = AlertState.INACTIVE, now, None
        if alert.is_due(now, _RESEND_SECONDS):
            alert.last_sent_at, alert.valid_until = now, now + 4 * _RESEND_SECONDS
            self._notify("prometheus_tsdb_storage_failing", [replace(alert)])
