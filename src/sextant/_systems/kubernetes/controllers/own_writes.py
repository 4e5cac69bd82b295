"""Read-your-writes consistency for controllers: a key is delayed until the cache reflects its last write."""

from collections import OrderedDict

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.cache.indexer import Indexer

# How long a key waits before it looks at the cache again.
RETRY_SECONDS = 0.05


class OwnWrites:
    """Tracks the newest resourceVersion written for each key, for one cached resource."""

    def __init__(self, store: Indexer) -> None:
        self._store = store
        self._versions: OrderedDict[str, int] = OrderedDict()

    def record(self, key: str, written: JSONObject) -> None:
        version = written["metadata"].get("resourceVersion", "")
        if version.isdigit():
            self._versions[key] = max(self._versions.get(key, 0), int(version))
            self._versions.move_to_end(key)
        self._drop_seen()

    def _drop_seen(self) -> None:
        """Drop the oldest writes that the cache has seen, since nobody asks for the key of a deleted object."""
        while self._versions and self._has_seen(next(iter(self._versions.values()))):
            self._versions.popitem(last=False)

    def _has_seen(self, version: int) -> bool:
        seen = self._store.resource_version
        return seen.isdigit() and int(seen) >= version

    def is_behind(self, key: str) -> bool:
        """Whether the cache has not yet seen the last write for ``key``, so that acting now could repeat it."""
        wanted = self._versions.get(key)
        if wanted is None:
            return False
        if not self._has_seen(wanted):
            return True
        del self._versions[key]
        return False
