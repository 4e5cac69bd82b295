"""Work on many stored objects, done in time slices."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject

FIRST_PAGE_SIZE: Final = 500
_PAGE_BYTES: Final = 1024 * 1024
_PAGE_SHARE: Final = 64


async def map_in_slices[T, R](function: Callable[[T], R], items: Iterable[T], clock: Clock | None) -> list[R]:
    """Return the result of ``function`` for each item. It yields between items only, so never for a single one."""
    time_slice = TimeSlice(clock)
    results: list[R] = []
    for item in items:
        if results and time_slice.is_used_up():
            await time_slice.wait()
        results.append(function(item))
    return results


def exceeds(items: Iterable[StoredObject], size: int) -> bool:
    """Whether the stored values have more than ``size`` bytes together. It counts no further."""
    for item in items:
        size -= len(item.value)
        if size < 0:
            return True
    return False


def batches(items: Iterable[StoredObject], size: int) -> Iterator[list[StoredObject]]:
    """Yield the items in lists of about ``size`` stored bytes."""
    batch: list[StoredObject] = []
    filled = 0
    for item in items:
        batch.append(item)
        filled += len(item.value)
        if filled >= size:
            yield batch
            batch, filled = [], 0
    if batch:
        yield batch


def next_page_size(page: list[StoredObject], remaining: int) -> int:
    """Return how many of the ``remaining`` objects to read from the store after ``page``.

    Each read makes the store count all that remain, so pages grow with a large collection, to keep the total linear.
    """
    fitting = _PAGE_BYTES * len(page) // sum(len(item.value) for item in page)
    return max(fitting, remaining // _PAGE_SHARE, 1)
