"""The component that runs all remote-write queues and applies configuration reloads."""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from typing import Final

from sextant._shared.foundation.component import Host, Status
from sextant._systems.prometheus.config.sections import RemoteWrite
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.remote.fanout import FanoutStorage
from sextant._systems.prometheus.remote.queue_manager import QueueManager
from sextant._systems.prometheus.remote.write_client import UnsupportedSignatureError

FLUSH_SECONDS: Final = 60.0
"""How long shutdown waits for the queues to flush."""


class WriteStorage:
    """The remote-write component, which sends every sample that ``storage`` ingests to the configured endpoints.

    Samples that an endpoint missed are reread from the storage ``past``. ``apply`` may be called before or after the
    start. Unchanged endpoints are not interrupted.
    """

    def __init__(
        self, storage: FanoutStorage, past: Queryable | None = None, *, flush_seconds: float = FLUSH_SECONDS
    ) -> None:
        self.writers: list[QueueManager] = []
        self.problems: list[str] = []
        """Error messages for the endpoints that could not be set up."""
        self._storage = storage
        self._past = past
        self._flush_seconds = flush_seconds
        self._settings: Sequence[RemoteWrite] = ()
        self._external_labels: Mapping[str, str] = {}
        self._host: Host | None = None
        self._logger = logging.getLogger("sextant.metrics.remote")

    async def start(self, host: Host) -> None:
        self._host = host
        await self.apply(self._settings, self._external_labels)
        host.report(Status.READY)

    async def stop(self) -> None:
        self._host = None
        writers, self.writers = self.writers, []
        await self._end(writers)

    async def apply(self, settings: Sequence[RemoteWrite], external_labels: Mapping[str, str]) -> None:
        """Apply a new ``remote_write`` configuration.

        A queue that replaces one for the same URL sends only after that one is flushed, so samples stay in order.
        Identical entries share one queue.
        """
        self._settings, self._external_labels = settings, dict(external_labels)
        if self._host is None:
            return
        self.problems = []
        old, self.writers = self.writers, []
        new: list[QueueManager] = []
        for index, wanted in enumerate(settings):
            if wanted in settings[:index]:
                continue
            known = next((w for w in old if w.settings == wanted and w.external_labels == external_labels), None)
            if known is not None:
                old.remove(known)
                self.writers.append(known)
                continue
            try:
                writer = QueueManager(wanted, external_labels, self._host.clock, self._past)
            except UnsupportedSignatureError as error:
                self.problems.append(str(error))
                self._logger.error("%s", error)  # noqa: TRY400 - the configuration is the reason
                continue
            new.append(writer)
            self._storage.listeners.append(writer)
            self.writers.append(writer)
        flushing = {writer.settings.url.reveal() for writer in old}
        successors = [writer for writer in new if writer.settings.url.reveal() in flushing]
        for writer in new:
            if writer not in successors:
                writer.start()
        try:
            await self._end(old)
        finally:
            for writer in successors:
                writer.start()

    async def _end(self, writers: Sequence[QueueManager]) -> None:
        for writer in writers:
            self._storage.listeners.remove(writer)
        await asyncio.gather(*(writer.stop(self._flush_seconds) for writer in writers))
