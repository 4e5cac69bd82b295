"""The ``etcd`` check of the health endpoints."""

import logging
from typing import Final

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.etcd.engine import Engine, RangeRequest, StoreError

INTERVAL_SECONDS, TIMEOUT_SECONDS = 1.0, 2.0
_KEY: Final = b"/registry/health"
_log = logging.getLogger("sextant.apiserver")


class StoreHealth:
    """Probes the store with a linearizable read, which fails on an etcd member that is cut off from the quorum."""

    def __init__(self, engine: Engine, clock: Clock) -> None:
        self._engine = engine
        self._clock = clock
        self._problem: str | None = None

    def check(self) -> str | None:
        """Return why the last probe failed, or None."""
        return self._problem

    async def run(self) -> None:
        async for attempt in every(INTERVAL_SECONDS, "store health probe", self._clock, _log):
            with attempt:
                await self.probe()

    async def probe(self) -> None:
        try:
            async with timeout(self._clock, TIMEOUT_SECONDS):
                await self._engine.range(RangeRequest(_KEY))
        except (StoreError, TimeoutError) as error:
            if self._problem is None:
                _log.warning("not ready, because the store does not answer: %s", one_sentence(error))
            self._problem = one_sentence(error)
        else:
            if self._problem is not None:
                _log.info("ready: the store answers again")
            self._problem = None
