"""The event queue between a reflector and its informer: strict global order, nothing merged, nothing dropped.

Upstream counterpart: client-go's RealFIFO with atomic events (``tools/cache/the_real_fifo.go``).
"""

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of


class DeltaType(Enum):
    """The type of a queued delta."""

    ADDED = "Added"
    UPDATED = "Updated"
    DELETED = "Deleted"
    REPLACED_ALL = "ReplacedAll"
    SYNC = "Sync"
    BOOKMARK = "Bookmark"


@dataclass(frozen=True, slots=True)
class Delta:
    """One change queued in the FIFO. ``REPLACED_ALL`` carries a whole list, ``BOOKMARK`` only a resourceVersion."""

    type: DeltaType
    object: JSONObject | None = None
    objects: tuple[JSONObject, ...] = ()
    resource_version: str = ""


class RealFIFO:
    """An ordered queue of deltas.

    A replacement is one item: the deletions it implies are found when it is applied, against the store of that moment.
    ``has_synced`` turns true when everything up to and including the first replacement has been processed.
    """

    def __init__(self, on_item: Callable[[], None] = lambda: None) -> None:
        self._items: deque[Delta] = deque()
        self._on_item = on_item
        self._has_replaced = False
        self._has_synced = False

    def __len__(self) -> int:
        return len(self._items)

    @property
    def has_synced(self) -> bool:
        return self._has_synced

    def add(self, obj: JSONObject) -> None:
        self._push(Delta(DeltaType.ADDED, obj))

    def update(self, obj: JSONObject) -> None:
        self._push(Delta(DeltaType.UPDATED, obj))

    def delete(self, obj: JSONObject) -> None:
        self._push(Delta(DeltaType.DELETED, obj))

    def replace(self, objects: Iterable[JSONObject], resource_version: str) -> None:
        self._has_replaced = True
        self._push(Delta(DeltaType.REPLACED_ALL, objects=tuple(objects), resource_version=resource_version))

    def bookmark(self, resource_version: str) -> None:
        self._push(Delta(DeltaType.BOOKMARK, resource_version=resource_version))

    def resync(self, known: Iterable[JSONObject]) -> None:
        """Queue a ``SYNC`` delta for each known object, except those that already have a newer delta queued."""
        if any(item.type is DeltaType.REPLACED_ALL for item in self._items):
            return
        waiting = {key_of(item.object) for item in self._items if item.object is not None}
        for obj in known:
            if key_of(obj) not in waiting:
                self._push(Delta(DeltaType.SYNC, obj))

    def pop(self, process: Callable[[Delta], None]) -> None:
        """Remove the oldest delta from the queue and pass it to ``process``.

        Raises:
            IndexError: the queue is empty.

        """
        item = self._items.popleft()
        process(item)
        if item.type is DeltaType.REPLACED_ALL:
            self._has_synced = True

    def _push(self, delta: Delta) -> None:
        self._items.append(delta)
        self._on_item()
