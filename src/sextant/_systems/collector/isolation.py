"""Fault isolation: an unexpected exception in a component costs only the item that caused it.

The item is dropped rather than passed on, as it may still hold what a processor was to remove. Work without side
effects is repeated on pieces of the payload: see ``StatelessProcessor`` and ``encoded``. Work that changes state is
never repeated, and guards each item with ``Faults``.
"""

import logging
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Final, Self

from sextant._shared.foundation.concurrency.timeslices import (
    LONG_SLICE_SECONDS,
    TimeSlice,
    checkpoint,
    run_in_slices,
    with_checkpoints,
)
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import Consumer, Payload, Processor, Signal
from sextant._systems.collector.errors import fault_in, is_unexpected
from sextant._systems.collector.pdata.batches import merged, split_items
from sextant._systems.collector.slicing import Sliced

_FAILED: Final = "Failed to process items: they are dropped"
_ENCODED_AT_ONCE: Final = 200
"""An exporter encodes a payload with more items in time slices."""
_EFFORT: Final = 64
"""How many times a payload's size may be processed in search of its faulty items. Each piece repeats its resource."""


class StatelessProcessor(Processor, Sliced):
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
            payload = payload.retained()
            if self._is_long(payload):
                result = await self._run_stateless(partial(self.process, payload), is_long=True)
            else:
                result = self.process(payload)
        except Exception as error:  # noqa: BLE001 - the search raises what it cannot isolate
            found = await _search(self.process, payload, error, self.fault_logger)
            results = [result for result in found if result is not None]
            result = merged(results, payload.client) if results else None
        if result is not None:
            await self.next.consume(result)


async def encoded[R](encode: Callable[[Payload], R], payload: Payload, logger: logging.Logger) -> tuple[R, int]:
    """Return what an exporter is to send for a payload, and how many items were left out because ``encode`` fails.

    ``encode`` must send nothing and change nothing. If no item is left, or the search is too costly, its exception is
    raised.
    """

    def checked(piece: Payload) -> Payload:
        encode(piece)
        return piece

    try:
        if payload.item_count > _ENCODED_AT_ONCE:
            return await run_in_slices(partial(encode, payload), is_repeatable=True, seconds=LONG_SLICE_SECONDS), 0
        return encode(payload), 0
    except Exception as error:  # noqa: BLE001 - the search raises what it cannot isolate
        rest = merged(await _search(checked, payload, error, logger), payload.client)
    return encode(rest), payload.item_count - rest.item_count


async def _search[R](
    work: Callable[[Payload], R], failed: Payload, fault: Exception, logger: logging.Logger
) -> list[R]:
    """Bisect a payload on which ``work`` raised ``fault``, and return its results for the pieces where it succeeds."""
    if not is_unexpected(fault) or failed.signal is Signal.PROFILES:
        raise fault
    payload = Payload(failed.signal, failed.parts, failed.client)
    results: list[R] = []
    dropped, effort = 0, _EFFORT * payload.size
    pending = _halves(payload)
    while pending:
        await TimeSlice().wait()
        piece = pending.pop()
        effort -= piece.size
        if effort < 0:
            raise fault
        try:
            results.append(work(piece))
        except Exception as error:
            if not is_unexpected(error):
                raise
            pending += _halves(piece)
            dropped += piece.item_count == 1
    if not results:
        raise fault
    logger.error(_FAILED, exc_info=fault, extra={"dropped_items": dropped})
    return results


def _halves(payload: Payload) -> list[Payload]:
    """Return the second and then the first half of a payload's items; nothing if it has only one."""
    count = payload.item_count
    return split_items(payload, (count + 1) // 2)[::-1] if count > 1 else []


class Faults:
    """Guards the steps that handle one item each. As a context manager, it logs the first fault and their number.

    Errors that are not unexpected pass through. A fault in a whole resource or scope is counted as one item.
    There is a checkpoint between two steps.
    """

    def __init__(self, logger: logging.Logger) -> None:
        self.count = 0
        self._logger = logger
        self._first: Exception | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._first is not None:
            self._logger.error(_FAILED, exc_info=self._first, extra={"dropped_items": self.count})

    def add(self, error: Exception) -> None:
        """Count an item that is dropped because of ``error``, or raise that if it is no fault."""
        if not is_unexpected(error):
            raise error
        self._first = self._first or error
        self.count += 1

    def results[T, R](self, step: Callable[[T], R], items: Iterable[T]) -> Iterator[R]:
        """Yield the result of ``step`` for each item on which it succeeds."""
        for item in with_checkpoints(items):
            try:
                yield step(item)
            except Exception as error:  # noqa: BLE001 - raised again unless it is a fault
                self.add(error)

    def each[T](self, step: Callable[[T], object], items: Iterable[T]) -> None:
        """Call ``step`` on each item."""
        for _ in self.results(step, items):
            pass

    def or_faulty[T](self, is_removed: Callable[[T], bool]) -> Callable[[T], bool]:
        """Wrap a step that tells whether to remove an item from its payload, so that a faulty one is removed too."""

        def guarded(item: T) -> bool:
            checkpoint()
            try:
                return is_removed(item)
            except Exception as error:  # noqa: BLE001 - raised again unless it is a fault
                self.add(error)
                return True

        return guarded


async def send_detached(next_: Consumer, payload: Payload, logger: logging.Logger, failure: str) -> None:
    """Pass on a payload for which no sender waits. Whatever the pipeline raises is logged as ``failure``."""
    try:
        await next_.consume(payload)
    except Exception as error:
        logger.error("%s: %s", failure, one_sentence(error), exc_info=fault_in(error))  # noqa: TRY400 - a traceback only for a fault
