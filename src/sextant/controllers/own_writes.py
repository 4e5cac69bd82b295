"""Read-your-writes consistency for controllers: a key is delayed until the cache reflects its last write."""

from sextant.client.cache.indexer import Indexer
from sextant.foundation.jsonio import JSONObject

# How long a key waits before it looks at the cache again.
RETRY_SECONDS = 0.05


class OwnWrites:
    """Tracks the newest resourceVersion written for each key, for one cached resource."""

    def __init__(self, store: Indexer) -> None:
        self._store = store
        self._versions: dict[str, int] = {}

    def record(self, key: str, written: JSONObject) -> None:
        version = written["metadata"].get("resourceVersion", "")
        if version.isdigit():
            self._versions[key] = max(self._versions.get(key, 0), int(version))

    def is_behind(self, key: str) -> bool:
        """Whether the cache has not yet seen the last write for ``key``, so that acting now could repeat it."""
        wanted = self._versions.get(key)
        if wanted is None:
            return False
        seen = self._store.resource_version
        if not seen.isdigit() or int(seen) < wanted:
            return True
        del self._versions[key]
        return False
