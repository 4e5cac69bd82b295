"""Sends a test alert through the cluster's Alertmanager, and finds out whether its receivers have accepted it.

Alertmanager has no record of single deliveries, so the evidence is its counters of requests by integration. The alert
is dated back and has a name of its own, so that it is sent at once and other notifications hardly coincide with it.
"""

import os
import secrets
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from sextant._cluster.alertmanager.api import AlertmanagerClient, AlertmanagerError, Samples, logged_errors
from sextant._cluster.alertmanager.runner import CHECK_SECONDS, SETTLE_SECONDS
from sextant._cluster.layout import Layout
from sextant._cluster.optional_files import ignored_files
from sextant._cluster.supervision.process_status import last_lines
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats import yamlio

_BEGUN: Final = "alertmanager_notifications_total"
"""Counts a notification when it begins, and not its retries."""
_REQUESTS: Final = "alertmanager_notification_requests_total"
_FAILURES: Final = "alertmanager_notification_requests_failed_total"
_ABANDONED: Final = "alertmanager_notifications_failed_total"
_IS_LOADED: Final = "alertmanager_config_last_reload_successful"
_POLL_SECONDS: Final = 0.25
_BACKDATE_SECONDS: Final = 3600.0
"""Alertmanager skips a ``group_wait`` that has passed since the start of the alert."""
_PICK_UP_SECONDS: Final = 2 * CHECK_SECONDS + SETTLE_SECONDS + 1


@dataclass(frozen=True, slots=True)
class Delivery:
    """What became of the test alert at the destinations of one integration, such as ``email``."""

    integration: str
    destinations: int
    accepted: int
    failed: int
    reason: str = ""
    others: int = 0
    """The notifications of other alerts that overlapped with it. ``accepted`` and ``failed`` include theirs."""

    @property
    def is_complete(self) -> bool:
        return self.accepted >= self.destinations + self.others


async def require_loaded(client: AlertmanagerClient, file: Path, clock: Clock) -> None:
    """Wait until a recent edit of the configuration ``file`` has been picked up, and raise if it was refused."""
    if status := _status(file):
        await clock.sleep(min(max(status.st_ctime + _PICK_UP_SECONDS - clock.now(), 0), _PICK_UP_SECONDS))
    if refusal := ignored_files(Layout(file.parent)).get(file.name):
        raise AlertmanagerError(refusal)
    if (await client.samples(_IS_LOADED))[_IS_LOADED, ""]:
        return
    try:
        await client.reload()
    except AlertmanagerError as error:
        raise AlertmanagerError(f"{file} is not in use, and the previous configuration stays: {error}") from error


async def send_test_alert(
    client: AlertmanagerClient, labels: Mapping[str, str], seconds: float, log_file: Path, clock: Clock
) -> list[Delivery]:
    """Fire an alert with ``labels``, wait up to ``seconds`` for each destination to be tried, and resolve it.

    Raises:
        AlertmanagerError: Alertmanager does not answer, or would send the alert to nobody.

    """
    name, now = f"SextantTest_{secrets.token_hex(3)}", clock.now()
    alert = {
        "labels": {"alertname": name, "severity": "warning", **labels},
        "annotations": {"summary": "This is a test, sent by 'sextant alerts test'. Nothing is wrong."},
        "startsAt": _timestamp(now - _BACKDATE_SECONDS),
    }
    offset = status.st_size if (status := _status(log_file)) else 0
    before = await _counters(client, with_unfinished=False)
    await client.post_alert(alert | {"endsAt": _timestamp(now + seconds + 60)})
    try:
        expected = await _destinations(client, name)
        deadline = clock.monotonic() + seconds
        while clock.monotonic() < deadline:
            counts = await _counters(client, with_unfinished=True) - before
            await clock.sleep(_POLL_SECONDS)  # also after the last request, whose failure is counted a moment later
            if all(counts[_REQUESTS, kind] >= max(number, counts[_BEGUN, kind]) for kind, number in expected.items()):
                break
        counts = await _counters(client, with_unfinished=True) - before
        await _destinations(client, name)  # a time interval mutes it only when it is due
    finally:
        await client.post_alert(alert | {"endsAt": _timestamp(clock.now())})
    lines = last_lines(log_file, 100, offset)
    return [_delivery(integration, number, counts, lines) for integration, number in sorted(expected.items())]


async def _counters(client: AlertmanagerClient, *, with_unfinished: bool) -> Samples:
    """Return the counters, without the notifications that had nothing to send, as a resolved alert's.

    The counters cannot tell those from the ones that are still under way. The stacks can.
    """
    earlier = await client.samples(_BEGUN)
    stacks = [stack for stack in await client.goroutines() if "RetryStage" in stack]
    counts = await client.samples(_BEGUN, _REQUESTS, _FAILURES, _ABANDONED)
    pausing = sum("(*Integration).Notify" not in stack for stack in stacks)  # before a retry, of whichever integration
    for kind in {kind for _, kind in counts}:
        ended = counts[_REQUESTS, kind] - counts[_FAILURES, kind] + counts[_ABANDONED, kind]
        sending = sum(f"/notify/{kind}." in stack for stack in stacks)
        retrying = pausing if counts[_FAILURES, kind] else 0
        newer = counts[_BEGUN, kind] - earlier[_BEGUN, kind]
        unfinished = min(counts[_BEGUN, kind] - ended, sending + retrying + newer)
        counts[_BEGUN, kind] = ended + unfinished if with_unfinished else ended
    return counts


async def _destinations(client: AlertmanagerClient, name: str) -> Counter[str]:
    """Return how many destinations of each integration the alert ``name`` is routed to, and raise if there is none."""
    alerts = await client.get(f"alerts?filter=alertname%3D%22{name}%22")
    if not alerts:
        raise AlertmanagerError("Alertmanager has dropped the test alert")
    for key, cause in (("silencedBy", "silenced"), ("inhibitedBy", "inhibited"), ("mutedBy", "muted")):
        if ids := alerts[0]["status"].get(key):
            raise AlertmanagerError(f"the test alert is {cause} by {', '.join(ids)}")
    names = [receiver["name"] for receiver in alerts[0]["receivers"]]
    config: Any = yamlio.load((await client.get("status"))["config"]["original"].encode(), [])
    found: Counter[str] = Counter()
    for receiver in config["receivers"]:
        for key, entries in receiver.items():
            if str(receiver["name"]) in names and key.endswith("_configs"):
                found[key.removesuffix("_configs")] += len(entries)
    if not found:
        raise AlertmanagerError(
            f"the alert goes nowhere: its receiver {', '.join(map(repr, names))} has no destination; "
            "add one, such as email_configs, to alertmanager.yaml in the data directory"
        )
    return found


def _delivery(integration: str, destinations: int, counts: Samples, log_lines: list[str]) -> Delivery:
    failed = counts[_FAILURES, integration]
    errors = logged_errors(line for line in log_lines if f"{integration}[" in line)
    accepted = counts[_REQUESTS, integration] - failed
    others = max(counts[_BEGUN, integration] - destinations, 0)
    return Delivery(integration, destinations, accepted, failed, "".join(errors[-1:]), others)


def _status(file: Path) -> os.stat_result | None:
    return file.stat() if file.exists() else None


def _timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")
