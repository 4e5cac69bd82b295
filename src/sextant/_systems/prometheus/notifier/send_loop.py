"""The alert queue and send loop of one Alertmanager."""

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import orjson

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.wire.egress import EgressPolicy
from sextant._systems.prometheus.notifier.alerts import Notification

BATCH_SIZE: Final = 256
"""Maximum number of alerts per request."""


@dataclass(slots=True)
class SendStatistics:
    """Delivery counters for one Alertmanager."""

    sent: int = 0
    failed: int = 0
    dropped: int = 0
    """Alerts never delivered, because sending failed or the queue was full."""
    last_error: str = ""


class SendQueue:
    """The send queue of one Alertmanager, which holds the newest ``capacity`` alerts.

    Failed sends are not retried, as the rules resend alerts regularly.
    """

    def __init__(
        self, url: str, client: WebClient, timeout_seconds: float, capacity: int, egress: EgressPolicy | None = None
    ) -> None:
        self._egress = egress
        self.url = url
        self.statistics = SendStatistics()
        self._client = client
        self._timeout = timeout_seconds
        self._waiting: deque[Notification] = deque()
        self._capacity = capacity
        self._wake = asyncio.Event()
        self._logger = logging.getLogger("sextant.metrics.notifier")

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, notifications: Sequence[Notification]) -> None:
        """Queue alerts, dropping the oldest if the queue is full."""
        self._waiting.extend(notifications)
        surplus = len(self._waiting) - self._capacity
        if surplus > 0:
            for _ in range(surplus):
                self._waiting.popleft()
            self.statistics.dropped += surplus
            self._logger.warning(
                "Alert notification queue full, dropping alerts", extra={"alertmanager": self.url, "count": surplus}
            )
        self._wake.set()

    async def run(self) -> None:
        """Run the send loop: deliver queued alerts until the task is cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            await self.drain()

    async def drain(self) -> None:
        """Send all queued alerts."""
        while self._waiting:
            batch = [self._waiting.popleft() for _ in range(min(BATCH_SIZE, len(self._waiting)))]
            try:
                await self._send(batch)
            except asyncio.CancelledError:
                self._waiting.extendleft(reversed(batch))  # whoever stops this may still send it
                raise

    async def _send(self, batch: Sequence[Notification]) -> None:
        body = orjson.dumps([item.document() for item in batch])
        headers = [("content-type", "application/json")]
        try:
            reply = await self._client.request(
                "POST", self.url, headers=headers, body=body, timeout_seconds=self._timeout, egress=self._egress
            )
            reply.check(self.url)
        except RequestError as error:
            self.statistics.failed += len(batch)
            self.statistics.dropped += len(batch)
            self.statistics.last_error = one_sentence(error)
            self._logger.error(  # noqa: TRY400 - the other side is the reason
                "Error sending alerts",
                extra={"alertmanager": self.url, "count": len(batch), "err": self.statistics.last_error},
            )
        else:
            self.statistics.sent += len(batch)
            self.statistics.last_error = ""
