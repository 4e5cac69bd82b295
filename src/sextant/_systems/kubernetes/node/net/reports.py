"""How a node makes its decisions about ports known. It may write only its own Node, and events."""

import asyncio
import logging
from collections.abc import Callable, Iterable
from http import HTTPStatus

import msgspec

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.loadbalancers import NodeReport
from sextant._shared.wire.http.messages import TransportError

REPEAT_SECONDS = 1500.0
"""The API server keeps an event for an hour, which leaves time for one repetition to be lost."""

type ServiceWarning = tuple[JSONObject, str, str]
"""A Service, and the reason and message of an event."""

logger = logging.getLogger("sextant.node.ports")


async def repeat_warnings(
    events: EventRecorder, clock: Clock, standing: Callable[[], Iterable[ServiceWarning]]
) -> None:
    """Keep the events of the ``standing`` warnings from expiring."""
    async for attempt in every(REPEAT_SECONDS, "service warnings", clock, logger):
        with attempt:
            for service, reason, message in standing():
                events.warning(service, reason, message)


class ReportWriter:
    """Keeps the latest report in an ``annotation`` of the Node, whose present value ``stored`` returns, if known.

    A write may take ``seconds``, and is repeated as long after a failure.
    """

    def __init__(
        self,
        client: RestClient,
        node_name: str,
        annotation: str,
        seconds: float,
        stored: Callable[[], str | None] | None = None,
    ) -> None:
        self._client = client
        self._node_name = node_name
        self._annotation = annotation
        self._seconds = seconds
        self._wanted: str | None = None
        self._written: str | None = None
        self._stored = stored or (lambda: self._written)
        self._is_due = asyncio.Event()

    def submit(self, report: NodeReport | None) -> None:
        self._wanted = msgspec.json.encode(report).decode() if report else None
        self._is_due.set()

    async def run(self) -> None:
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            try:
                async with timeout(self._client.clock, self._seconds):
                    await self._write(self._wanted)
            except (StatusError, TransportError, TimeoutError) as error:
                is_unregistered = isinstance(error, StatusError) and error.code == HTTPStatus.NOT_FOUND
                level = logging.INFO if is_unregistered else logging.WARNING
                logger.log(level, "the published ports are reported later: %s", one_sentence(error))
                await self._client.clock.sleep(self._seconds)
                self._is_due.set()

    async def _write(self, text: str | None) -> None:
        if text != self._stored() or text != self._written:  # a cache may lag behind the last write
            await self._client.patch(NODES, self._node_name, {"metadata": {"annotations": {self._annotation: text}}})
            self._written = text
