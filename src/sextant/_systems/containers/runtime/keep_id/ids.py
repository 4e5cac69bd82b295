"""The exchange of a kept user's ids with root's. *Shown* ids are a container's, and *stored* ids are the node's."""

import functools
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject

Move = tuple[int, int]
"""Files with the first id get the second."""
_NO_MOVE = (0, 0)


class Exchange(NamedTuple):
    """One kind of id. The shown id ``kept`` is stored as 0, and the node has the ids up to ``last``.

    Root is stored as ``kept``, or as ``last`` if the node lacks that id. No image is expected to use ``last``.
    """

    kept: int
    last: int

    @property
    def root(self) -> int:
        return min(self.kept, self.last)

    def stored(self, shown: int) -> int:
        return {0: self.root, self.kept: 0}.get(shown, shown)

    def shown(self, stored: int) -> int:
        return {self.root: 0, 0: self.kept}.get(stored, stored)

    def moves(self) -> list[Move]:
        """Return the three steps that exchange the ids in a tree. Each can be repeated after a crash."""
        if self.kept == 0:
            return [_NO_MOVE] * 3
        if self.root == self.last:
            return [(0, self.last), _NO_MOVE, _NO_MOVE]
        return [(self.kept, self.last), (0, self.kept), (self.last, 0)]

    def to_oci(self) -> list[JSONObject]:
        ranges = [(self.kept, 0, 1), (1, 1, self.root - 1), (self.root + 1, self.root + 1, self.last - self.root)]
        if self.kept:
            ranges.append((0, self.root, 1))
        return [{"containerID": shown, "hostID": stored, "size": size} for shown, stored, size in ranges if size > 0]

    def to_kernel(self) -> str:
        return "".join("{containerID} {hostID} {size}\n".format_map(entry) for entry in self.to_oci())


NO_EXCHANGE = (Exchange(0, 0), Exchange(0, 0))
"""For user and group ids that are stored as they are shown."""


class KeptUser(NamedTuple):
    """The user and group of a container that stand for the machine's user."""

    uid: int
    gid: int

    @property
    def uids(self) -> Exchange:
        return Exchange(self.uid, _last_id("uid_map"))

    @property
    def gids(self) -> Exchange:
        return Exchange(self.gid, _last_id("gid_map"))


ROOT = KeptUser(0, 0)
"""Nothing is exchanged, as in the node's own namespace."""


@functools.cache
def _last_id(table: str) -> int:
    rows = (line.split() for line in Path("/proc/self", table).read_text().splitlines())
    return max(int(first) + int(size) for first, _, size in rows) - 1
