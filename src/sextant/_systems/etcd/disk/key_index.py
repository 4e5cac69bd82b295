"""The revisions at which each key has changed, for reads of history that only the log has.

Upstream counterpart: mvcc's ``treeIndex``. etcd always keeps its index. This one is built when such a read comes, and
only as far as that read needs.
"""

from array import array
from collections.abc import Iterable

from sextant._systems.etcd.log import TOMBSTONE, Row
from sextant._systems.etcd.mvcc import revision_of
from sextant._systems.etcd.ranges import bounds


class KeyIndex:
    """The changes of all revisions up to ``revision``."""

    def __init__(self) -> None:
        self.revision = 0
        self._changes: dict[bytes, array[int]] = {}  # each is twice the revision, and one more for a deletion
        self._keys: list[bytes] = []

    def add(self, rows: Iterable[Row], revision: int) -> None:
        """Add the rows that follow the known ones, up to ``revision``."""
        changes, new_keys = self._changes, []
        for row in rows:
            own = changes.get(row[1])
            if own is None:
                own = changes[row[1]] = array("q")
                new_keys.append(row[1])
            own.append(2 * revision_of(row[0]) + (1 if row[6] == TOMBSTONE else 0))
        if new_keys:
            self._keys = sorted(self._keys + new_keys)
        self.revision = revision

    def versions(self, key: bytes, range_end: bytes, revision: int, limit: int) -> tuple[dict[bytes, int], int]:
        """Count the keys of a range at ``revision``. Return the first ``limit`` too, each with its modification."""
        low, high = bounds(self._keys, key, range_end or key + b"\0")
        found: dict[bytes, int] = {}
        count = 0
        for at in range(low, high):
            name = self._keys[at]
            change = _last_change(self._changes[name], revision)
            if change & 1 == 0:
                if count < limit:
                    found[name] = change >> 1
                count += 1
        return found, count


def _last_change(changes: array[int], revision: int) -> int:
    """Return a key's last change up to ``revision``, or a deletion if there is none.

    One revision may change a key twice, so the entries are sorted only by their revisions.
    """
    low, high = 0, len(changes)
    while low < high:
        middle = (low + high) >> 1
        if changes[middle] >> 1 <= revision:
            low = middle + 1
        else:
            high = middle
    return changes[low - 1] if low else 1
