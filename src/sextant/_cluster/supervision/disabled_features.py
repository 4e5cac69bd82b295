"""The sources of the alert ``FeatureDisabled``: a metric, and the supervisor itself if no metrics system runs."""

import logging

import orjson

from sextant._cluster.defaults.alertmanager import URL
from sextant._cluster.layout import Layout
from sextant._cluster.optional_files import ignored_files
from sextant._cluster.supervision.process_status import missing_systems
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.exposition import family
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError

RESEND_SECONDS = 30.0

logger = logging.getLogger("sextant.supervisor")


def disabled_feature_metrics(layout: Layout) -> list[str]:
    names = (*ignored_files(layout), *missing_systems(layout.parts_file))
    samples = [f'{{feature="{name}"}} 1' for name in names]
    text = "An ignored file of the data directory, or a missing system."
    return family("sextant_feature_disabled", "gauge", text, *samples) if samples else []


async def alert_of_missing_metrics(layout: Layout, machine: str, clock: Clock) -> None:
    """Repeat the alert while it holds, until cancelled. Alertmanager resolves it after its ``resolve_timeout``."""
    alert = {
        "labels": {"alertname": "FeatureDisabled", "feature": "metrics", "instance": machine, "severity": "critical"},
        "annotations": {"summary": "The metrics system does not start, so no alert fires: see 'sextant status'."},
    }
    async for attempt in every(RESEND_SECONDS, "alert of missing metrics", clock, logger):
        with attempt:
            if "metrics" in missing_systems(layout.parts_file) and (failure := await _post(orjson.dumps([alert]))):
                logger.warning("nobody is alerted that the metrics system is missing: %s", failure)


async def _post(alerts: bytes) -> str:
    """Send alerts to Alertmanager. Return why that failed, or ""."""
    client = HttpClient(URL)
    headers = [("content-type", "application/json")]
    try:
        answer = await client.request("POST", "/api/v2/alerts", headers=headers, body=alerts, timeout_seconds=20.0)
    except (TransportError, OSError) as error:
        return str(error) or "timed out"
    finally:
        await client.close()
    return "" if answer.status == 200 else f"status {answer.status}"
