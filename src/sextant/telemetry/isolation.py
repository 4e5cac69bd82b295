"""Fault isolation: an unexpected exception in a processor costs only the item that caused it.

The item is dropped rather than passed on, as it may still hold what the processor was to remove.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Any, Final

from sextant.foundation.errors import flatten, one_sentence
from sextant.telemetry.component import Consumer, Payload, Processor, Signal
from sextant.telemetry.errors import is_unexpected
from sextant.telemetry.pdata.batches import merged, split_items

_FAILED: Final = "Failed to process items: they are dropped"
_EFFORT: Final = 64
"""How many times a payload's size may be processed in search of its faulty items. Each piece repeats its resource."""


class StatelessProcessor(Processor):
    """Base class for processors that may process an item twice without harm. Subclasses implement ``process``.

    After an unexpected exception, the payload is processed again in ever smaller pieces, and goes on without the items
    that fail alone. If no item is left, or the search is too costly, the exception fails the whole payload.
    """

    fault_logger = logging.getLogger("sextant.telemetry")
    """Where the dropped items are reported. A pipeline sets it to the component's logger."""

    def process(self, payload: Payload) -> Payload | None:
        """Return the processed payload, or None if nothing is left of it."""
        raise NotImplementedError

    async def consume(self, payload: Payload) -> None:
        try:
            result = self.process(payload.retained())
        except Exception as error:
            if not is_unexpected(error) or payload.signal is Signal.PROFILES:
                raise
            result = await self._process_in_pieces(Payload(payload.signal, payload.parts, payload.client), error)
        if result is not None:
            await self.next.consume(result)

    async def _process_in_pieces(self, payload: Payload, fault: Exception) -> Payload | None:
        results: list[Payload] = []
        dropped, effort = 0, _EFFORT * payload.size
        pending = _halves(payload)
        while pending:
            await asyncio.sleep(0)  # noqa: TID251 - no time passes; other requests get a turn
            piece = pending.pop()
            effort -= piece.size
            if effort < 0:
                raise fault
            try:
                result = self.process(piece)
            except Exception as error:
                if not is_unexpected(error):
                    raise
                pending += _halves(piece)
                dropped += piece.item_count == 1
            else:
                if result is not None:
                    results.append(result)
        if payload.item_count in {1, dropped}:
            raise fault
        self.fault_logger.error(_FAILED, exc_info=fault, extra={"dropped_items": dropped})
        return merged(results, payload.client) if results else None


def _halves(payload: Payload) -> list[Payload]:
    """Return the second and then the first half of a payload's items; nothing if it has only one."""
    count = payload.item_count
    return split_items(payload, (count + 1) // 2)[::-1] if count > 1 else []


def or_faulty(is_removed: Callable[[Any], bool], logger: logging.Logger) -> Callable[[Any], bool]:
    """Wrap the step of a stateful processor that handles an item and tells whether to remove it from its payload.

    An item on which the step raises an unexpected exception is removed too.
    """

    def guarded(item: Any) -> bool:
        try:
            return is_removed(item)
        except Exception as error:
            if not is_unexpected(error):
                raise
            logger.exception(_FAILED, extra={"dropped_items": 1})
            return True

    return guarded


async def send_detached(next_: Consumer, payload: Payload, logger: logging.Logger, failure: str) -> None:
    """Pass on a payload for which no sender waits. Whatever the pipeline raises is logged as ``failure``."""
    try:
        await next_.consume(payload)
    except Exception as error:
        fault = next(filter(is_unexpected, flatten(error)), None)
        logger.error("%s: %s", failure, one_sentence(error), exc_info=fault)  # noqa: TRY400 - a traceback only for a fault
