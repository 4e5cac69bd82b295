"""Installs the change history into an API server."""

import asyncio
import logging
from functools import cache
from typing import Final

from sextant._shared.foundation.clock import timeout
from sextant._systems.kubernetes.apiserver.history.archive import Archive
from sextant._systems.kubernetes.apiserver.history.config import HistoryConfig
from sextant._systems.kubernetes.apiserver.history.handler import HistoryHandler
from sextant._systems.kubernetes.apiserver.history.interruptions import mark_closed, mark_open
from sextant._systems.kubernetes.apiserver.history.recorder import Recorder, attribute_writes
from sextant._systems.kubernetes.apiserver.history.replication import Replicator
from sextant._systems.kubernetes.apiserver.server import ApiServer

_CLOSE_SECONDS: Final = 3.0

_log = logging.getLogger("sextant.apiserver")


class History:
    """Records and serves the changes of a server (see server.Extension). Call ``close`` after it has stopped."""

    def __init__(self, config: HistoryConfig, server: ApiServer) -> None:
        encryption = server.config.encryption
        is_encrypted = cache(lambda group, plural: bool(encryption and encryption.ciphers_of(group, plural)))
        self._clock = server.clock
        self._recorder = Recorder(Archive(config, server.clock.now), server.clock, is_encrypted)
        is_shared = server.config.shared_store
        self._replicator = Replicator(server.engine, self._recorder, server.clock) if is_shared else None

    async def __call__(self, server: ApiServer) -> None:
        if gap := await asyncio.to_thread(mark_open, self._recorder.archive, self._clock.now()):
            self._recorder.add_gap(gap)
        server.builder.commit_wrappers.append(self._recorder.record)
        server.routes.middlewares.insert(0, attribute_writes)
        server.routes.middlewares.append(HistoryHandler(server, self._recorder, self._replicator))
        server.spawn(self._recorder.run(), "history")
        server.spawn(self._recorder.expire_regularly(), "history expiry")
        if self._replicator:
            self._recorder.publish = self._replicator.publish
            server.spawn(self._replicator.send_continually(), "history sender")
            server.spawn(self._replicator.follow(), "history follower")

    async def close(self) -> None:
        """Archive and share what is queued, within a few seconds. Idempotent."""
        try:
            async with timeout(self._clock, _CLOSE_SECONDS):
                await asyncio.gather(self._recorder.flush(), self._recorder.finish_writes())
                await self._recorder.flush()
                is_shared = self._replicator is None or await self._replicator.send()
                await asyncio.to_thread(self._recorder.archive.close)
                if is_shared and not self._recorder.unsaved_gaps:
                    mark_closed(self._recorder.archive)
        except TimeoutError:
            _log.warning("the last changes may be missing from the history: the disk or the store does not answer")
