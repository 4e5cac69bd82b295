"""The one alert that the supervisor sends itself: that the metrics system, which evaluates all others, is missing."""

import logging

from sextant.cluster.alertmanager.api import AlertmanagerClient, AlertmanagerError
from sextant.cluster.defaults.alertmanager import URL
from sextant.cluster.layout import Layout
from sextant.cluster.supervision.process_status import missing_systems
from sextant.foundation.clock import Clock

RESEND_SECONDS = 30.0

logger = logging.getLogger("sextant.supervisor")


async def alert_of_missing_metrics(layout: Layout, machine: str, clock: Clock) -> None:
    """Repeat the alert while it holds, until cancelled. Alertmanager resolves it after its ``resolve_timeout``."""
    alert = {
        "labels": {"alertname": "FeatureDisabled", "feature": "metrics", "instance": machine, "severity": "critical"},
        "annotations": {"summary": "The metrics system does not start, so no alert fires: see 'sextant status'."},
    }
    while True:
        await clock.sleep(RESEND_SECONDS)
        if "metrics" not in missing_systems(layout.parts_file):
            continue
        client = AlertmanagerClient(URL)
        try:
            await client.post_alert(alert)
        except AlertmanagerError as error:
            logger.warning("nobody is alerted that the metrics system is missing: %s", error)
        finally:
            await client.close()
